// A server that speaks gRPC to clients and JSON to a member's gateway: `gateway-proxy https://HOST:PORT CERTIFICATES`.
//
// So whatever etcdctl can do is done through the gateway. The paths come from etcd's own descriptors, and JSON from Go's
// protojson. The folder CERTIFICATES is one that `certificates` has made: both sides speak TLS, because Go's HTTP server
// answers a stream of requests before its end over HTTP/2 alone, which it speaks with TLS alone.
//
// It prints its address and serves until its standard input ends.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: gateway-proxy https://HOST:PORT CERTIFICATES")
		os.Exit(2)
	}
	if err := serve(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "gateway-proxy:", err)
		os.Exit(1)
	}
}

func serve(gateway, folder string) error {
	client, err := configure(folder, "client")
	if err != nil {
		return err
	}
	server, err := configure(folder, "member")
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	proxy := proxy{gateway, &http.Client{Transport: &http.Transport{TLSClientConfig: client, ForceAttemptHTTP2: true}}}
	grpcServer := grpc.NewServer(
		grpc.Creds(credentials.NewTLS(server)),
		grpc.ForceServerCodec(plainCodec{}),
		grpc.MaxRecvMsgSize(math.MaxInt32),
		grpc.UnknownServiceHandler(proxy.answer),
	)
	fmt.Println(listener.Addr())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	return grpcServer.Serve(listener)
}

// configure returns the TLS settings of one side.
func configure(folder, name string) (*tls.Config, error) {
	pair, err := tls.LoadX509KeyPair(filepath.Join(folder, name+".pem"), filepath.Join(folder, name+"-key.pem"))
	if err != nil {
		return nil, err
	}
	authority, err := os.ReadFile(filepath.Join(folder, "ca.pem"))
	if err != nil {
		return nil, err
	}
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(authority) {
		return nil, fmt.Errorf("no certificate in %s/ca.pem", folder)
	}
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: authorities}, nil
}

// plainCodec leaves messages as they are encoded.
type plainCodec struct{}

func (plainCodec) Marshal(message any) ([]byte, error) { return *message.(*[]byte), nil }

func (plainCodec) Unmarshal(data []byte, message any) error {
	*message.(*[]byte) = append([]byte(nil), data...)
	return nil
}

func (plainCodec) Name() string { return "proto" }
