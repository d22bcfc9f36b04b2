package fault

import (
	"errors"
	"io"
	"net"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"kvorum/tests/etcd/robustness/cluster"
)

// Proxy forwards the gRPC calls of clients to the members, and lets a planted fault change or drop messages.
type Proxy struct {
	// Endpoints has one URL for each member.
	Endpoints []string

	interceptor atomic.Pointer[interceptor]
}

// interceptor sees each request and response, and may change it. Many goroutines call it at once.
type interceptor func(proto.Message) action

type action int

const (
	pass action = iota
	drop
)

// StartProxy starts a proxy that passes all messages on. It runs until the process exits.
func StartProxy(members []*cluster.Member) (*Proxy, error) {
	proxy := &Proxy{}
	proxy.Intercept(func(proto.Message) action { return pass })
	for _, member := range members {
		listener, err := net.Listen("tcp4", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
			return proxy.forwardCall(call, member.Client.ActiveConnection())
		}))
		go server.Serve(listener)
		proxy.Endpoints = append(proxy.Endpoints, "http://"+listener.Addr().String())
	}
	return proxy, nil
}

// Intercept replaces the interceptor.
func (p *Proxy) Intercept(intercept interceptor) {
	p.interceptor.Store(&intercept)
}

func (p *Proxy) forwardCall(call grpc.ServerStream, member *grpc.ClientConn) error {
	method, _ := grpc.MethodFromServerStream(call)
	headers, _ := metadata.FromIncomingContext(call.Context())
	ctx := metadata.NewOutgoingContext(call.Context(), headers)
	// On the wire a unary call is a stream with one message in each direction.
	description := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	upstream, err := member.NewStream(ctx, description, method, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	request, response := messageTypes(method)
	go func() {
		// An error in this direction also ends the other one, which reports it.
		p.forwardMessages(request, call.RecvMsg, upstream.SendMsg)
		upstream.CloseSend()
	}()
	return p.forwardMessages(response, upstream.RecvMsg, call.SendMsg)
}

func (p *Proxy) forwardMessages(prototype proto.Message, receive, send func(any) error) error {
	for {
		message := prototype.ProtoReflect().New().Interface()
		if err := receive(message); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if intercept := *p.interceptor.Load(); intercept(message) == drop {
			continue
		}
		if err := send(message); err != nil {
			return err
		}
	}
}

// messageTypes returns the types in which interceptors see a method's messages.
func messageTypes(method string) (request, response proto.Message) {
	switch method {
	case etcdserverpb.KV_Range_FullMethodName:
		return &etcdserverpb.RangeRequest{}, &etcdserverpb.RangeResponse{}
	case etcdserverpb.Watch_Watch_FullMethodName:
		return &etcdserverpb.WatchRequest{}, &etcdserverpb.WatchResponse{}
	case etcdserverpb.Maintenance_HashKV_FullMethodName:
		return &etcdserverpb.HashKVRequest{}, &etcdserverpb.HashKVResponse{}
	default:
		// Protobuf preserves unknown fields, so any message passes through an empty one unchanged.
		return &emptypb.Empty{}, &emptypb.Empty{}
	}
}
