package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	_ "go.etcd.io/etcd/api/v3/etcdserverpb" // registers the messages and methods
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// proxy sends calls to a gateway.
type proxy struct {
	gateway string
	client  *http.Client
}

// failure is what a gateway says of an error.
type failure struct {
	Code    codes.Code `json:"code"`
	Message string     `json:"message"`
}

// answer is the handler of all calls.
func (p proxy) answer(_ any, stream grpc.ServerStream) error {
	called, _ := grpc.MethodFromServerStream(stream)
	method, path := find(called)
	if path == "" {
		return status.Errorf(codes.Unimplemented, "the gateway has no path for %s", called)
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	body, err := requests(ctx, method, stream)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, p.gateway+path, body)
	if err != nil {
		return err
	}
	sent, _ := metadata.FromIncomingContext(ctx)
	for _, name := range []string{"hasleader", "token", "client-api-version"} {
		for _, value := range sent.Get(name) {
			request.Header.Add("Grpc-Metadata-"+name, value)
		}
	}
	response, err := p.client.Do(request)
	if err != nil {
		return ended(ctx, err)
	}
	defer response.Body.Close()
	if !method.IsStreamingServer() {
		return one(ctx, method, stream, response)
	}
	return many(ctx, method, stream, response)
}

// find returns a method with its path in the gateway, if it has one.
func find(called string) (protoreflect.MethodDescriptor, string) {
	name := strings.ReplaceAll(strings.TrimPrefix(called, "/"), "/", ".")
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	method, isMethod := found.(protoreflect.MethodDescriptor)
	if err != nil || !isMethod {
		return nil, ""
	}
	rule, _ := proto.GetExtension(method.Options(), annotations.E_Http).(*annotations.HttpRule)
	return method, rule.GetPost()
}

// requests returns the body for the request messages of a call. A stream of them goes on beside the response.
func requests(ctx context.Context, method protoreflect.MethodDescriptor, stream grpc.ServerStream) (io.Reader, error) {
	next := func() ([]byte, error) {
		var encoded []byte
		if err := stream.RecvMsg(&encoded); err != nil {
			return nil, err
		}
		message := dynamicpb.NewMessage(method.Input())
		if err := proto.Unmarshal(encoded, message); err != nil {
			return nil, err
		}
		return protojson.Marshal(message)
	}
	if !method.IsStreamingClient() {
		text, err := next()
		return bytes.NewReader(text), err
	}
	reader, writer := io.Pipe()
	go func() {
		for {
			text, err := next()
			if errors.Is(err, io.EOF) {
				// The client may have closed its side alone: then the call goes on.
				_ = writer.Close()
				return
			}
			if err == nil {
				_, err = writer.Write(text)
			}
			if err != nil || ctx.Err() != nil {
				_ = writer.CloseWithError(err)
				return
			}
		}
	}()
	return reader, nil
}

// one passes on the response of a call with a single message.
func one(ctx context.Context, method protoreflect.MethodDescriptor, stream grpc.ServerStream, response *http.Response) error {
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return ended(ctx, err)
	}
	if response.StatusCode != http.StatusOK {
		var failed failure
		if err := json.Unmarshal(text, &failed); err != nil {
			return status.Errorf(codes.Internal, "HTTP status %d: %s", response.StatusCode, text)
		}
		return status.Error(failed.Code, failed.Message)
	}
	return send(method, stream, text)
}

// many passes on the messages of a stream.
func many(ctx context.Context, method protoreflect.MethodDescriptor, stream grpc.ServerStream, response *http.Response) error {
	lines := json.NewDecoder(response.Body)
	for {
		var line struct {
			Result json.RawMessage `json:"result"`
			Error  *failure        `json:"error"`
		}
		if err := lines.Decode(&line); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return ended(ctx, err)
		}
		if line.Error != nil {
			return status.Error(line.Error.Code, line.Error.Message)
		}
		if err := send(method, stream, line.Result); err != nil {
			return err
		}
	}
}

func send(method protoreflect.MethodDescriptor, stream grpc.ServerStream, text []byte) error {
	message := dynamicpb.NewMessage(method.Output())
	if err := protojson.Unmarshal(text, message); err != nil {
		return status.Errorf(codes.Internal, "not a %s: %v", method.Output().FullName(), err)
	}
	encoded, err := proto.Marshal(message)
	if err != nil {
		return err
	}
	return stream.SendMsg(&encoded)
}

// ended returns the reason why a call broke off: that of its client, or a lost connection.
func ended(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	return status.Error(codes.Unavailable, err.Error())
}
