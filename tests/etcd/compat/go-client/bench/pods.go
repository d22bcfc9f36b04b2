// The loads of tests/speed/bench/scale, on the keys of pod_keys.go.
//
// They share a few cores with the server, so the bulk loads encode and decode protobuf directly, without a struct for each key.

package main

import (
	"bytes"
	"context"
	crand "crypto/rand"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	// Field numbers of etcd's messages.
	txnSuccessField, requestPutField           = 2, 2
	putKeyField, putValueField, putLeaseField  = 1, 2, 3
	rangeKvsField, rangeMoreField, kvsKeyField = 2, 3, 1

	// page-pods reads the first pages of several lists, and repeats them.
	pagedLists, pagesInList, pagePassesMax = 20, 10, 10
	// A server whose pages are slow reads only as many as fit into this time.
	pageTimeMax = 10 * time.Second

	retryPause   = 50 * time.Millisecond
	retryTimeMax = 2 * time.Minute
)

var (
	orderSeed    = flag.Uint64("seed", 0, "chooses the order of -shuffle for fill-pods")
	isSorted     = flag.Bool("sort", false, "fill-pods sorts the keys of each transaction")
	leaseID      = flag.Int64("lease", 0, "lease of the keys of fill-pods")
	readRevision = flag.Int64("revision", 0, "revision at which page-pods and list-pods read")
	podsEnd      = []byte(clientv3.GetPrefixRangeEnd(prefix))
)

// invoke calls a method of the KV service, and returns the encoded response. It retries while the server is overloaded or
// has no leader.
func invoke(ctx context.Context, client *clientv3.Client, method string, request any) ([]byte, error) {
	for began := time.Now(); ; time.Sleep(retryPause) {
		// A message without fields retains all that it decodes as unknown fields.
		var response emptypb.Empty
		err := client.ActiveConnection().Invoke(ctx, method, request, &response, grpc.MaxCallRecvMsgSize(1<<30))
		isTemporary := status.Code(err) == codes.Unavailable || status.Convert(err).Message() == "etcdserver: too many requests"
		if !isTemporary || time.Since(began) > retryTimeMax {
			return response.ProtoReflect().GetUnknown(), err
		}
		retryCount.Add(1)
	}
}

func appendField(message []byte, field protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(message, field, protowire.BytesType), content)
}

// eachField calls visit for each field of a message. The content is nil unless the field has a length.
func eachField(message []byte, visit func(field protowire.Number, content []byte)) {
	for len(message) > 0 {
		field, kind, tagBytes := protowire.ConsumeTag(message)
		must(protowire.ParseError(tagBytes))
		message = message[tagBytes:]
		contentBytes := protowire.ConsumeFieldValue(field, kind, message)
		must(protowire.ParseError(contentBytes))
		var content []byte
		if kind == protowire.BytesType {
			content, _ = protowire.ConsumeBytes(message)
		}
		visit(field, content)
		message = message[contentBytes:]
	}
}

func randomSource() *rand.ChaCha8 {
	var seed [32]byte
	crand.Read(seed[:])
	return rand.NewChaCha8(seed)
}

// batchKeys returns the keys of one transaction of fill-pods, in the buffers of the last one.
func batchKeys(keys [][]byte, first, count int) [][]byte {
	keys = keys[:count]
	for offset := range keys {
		pod := (first + offset) % *keyCount
		if *isShuffled {
			pod = shuffledPod(pod, *orderSeed)
		}
		keys[offset] = appendPodKey(keys[offset][:0], pod)
	}
	if *isSorted {
		slices.SortFunc(keys, bytes.Compare)
	}
	return keys
}

// fillPods writes each pod once. With -total it writes that many full transactions instead.
func fillPods([]*clientv3.Client) load {
	*batch = min(*batch, *keyCount)
	putCount := *total * *batch
	if *total == 0 {
		putCount, *total = *keyCount, (*keyCount+*batch-1) / *batch
	}
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		random, value, keys := randomSource(), make([]byte, *valueBytes), make([][]byte, *batch)
		var txn, op, put []byte
		return func(ctx context.Context, index int) error {
			first := index * *batch
			txn = txn[:0]
			for _, key := range batchKeys(keys, first, min(*batch, putCount-first)) {
				random.Read(value)
				put = appendField(appendField(put[:0], putKeyField, key), putValueField, value)
				if *leaseID != 0 {
					put = protowire.AppendVarint(protowire.AppendTag(put, putLeaseField, protowire.VarintType), uint64(*leaseID))
				}
				op = appendField(op[:0], requestPutField, put)
				txn = appendField(txn, txnSuccessField, op)
			}
			var request emptypb.Empty
			request.ProtoReflect().SetUnknown(txn)
			_, err := invoke(ctx, client, pb.KV_Txn_FullMethodName, &request)
			return err
		}
	}}
}

// putPods overwrites random pods, one in each request.
func putPods([]*clientv3.Client) load {
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		random, value := randomSource(), make([]byte, *valueBytes)
		return func(ctx context.Context, _ int) error {
			random.Read(value)
			request := &pb.PutRequest{Key: appendPodKey(nil, rand.N(*keyCount)), Value: value}
			_, err := invoke(ctx, client, pb.KV_Put_FullMethodName, request)
			return err
		}
	}}
}

// readPage reads one page of pods. Returns their number, and the first key of the next page, or nil after the last page.
func readPage(ctx context.Context, client *clientv3.Client, from []byte) (count int, next []byte) {
	request := &pb.RangeRequest{Key: from, RangeEnd: podsEnd, Limit: objectsInPage, Revision: *readRevision}
	response, err := invoke(ctx, client, pb.KV_Range_FullMethodName, request)
	must(err)
	var last []byte
	hasMore := false
	eachField(response, func(field protowire.Number, content []byte) {
		if field == rangeKvsField {
			count, last = count+1, content
		}
		hasMore = hasMore || field == rangeMoreField
	})
	eachField(last, func(field protowire.Number, content []byte) {
		if field == kvsKeyField && hasMore {
			next = append(slices.Clone(content), 0)
		}
	})
	return count, next
}

// pagePods reads full pages from random pods on; each range ends after the last pod. A first pass, which is not measured,
// finds the pages and brings their values into the caches.
func pagePods(connected []*clientv3.Client) load {
	var starts [][]byte
	began := time.Now()
	for number := range pagedLists {
		from := appendPodKey(nil, shuffledPod(number, 0))
		for page := 0; page < pagesInList && from != nil && (starts == nil || time.Since(began) < pageTimeMax); page++ {
			count, next := readPage(context.Background(), connected[0], from)
			if count == objectsInPage {
				starts = append(starts, from)
			}
			from = next
		}
	}
	if starts == nil {
		log.Fatal("no page is full: fill the store first")
	}
	*total = len(starts) * max(1, min(pagePassesMax, int(pageTimeMax/time.Since(began))))
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		return func(ctx context.Context, index int) error {
			if count, _ := readPage(ctx, client, starts[index%len(starts)]); count != objectsInPage {
				return fmt.Errorf("a page has %d keys of %d", count, objectsInPage)
			}
			return nil
		}
	}}
}

// listPods reads all pods in pages. That may take longer than requestTimeout, so the caller limits the time.
func listPods([]*clientv3.Client) load {
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		return func(context.Context, int) error {
			listedCount := 0
			for from := []byte(prefix); from != nil; {
				var count int
				count, from = readPage(context.Background(), client, from)
				listedCount += count
			}
			if listedCount != *keyCount {
				return fmt.Errorf("a list has %d keys of %d", listedCount, *keyCount)
			}
			return nil
		}
	}}
}

// watchPods waits for one event of each pod. It uses the stream itself, because the client would join all fragments in memory.
func watchPods(connected []*clientv3.Client) load {
	stream, err := pb.NewWatchClient(connected[0].ActiveConnection()).Watch(context.Background(), grpc.MaxCallRecvMsgSize(1<<30))
	must(err)
	create := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: podsEnd, Fragment: true}
	must(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	receive := func() int {
		response, err := stream.Recv()
		must(err)
		if response.Canceled {
			log.Fatalf("the watcher was cancelled: %s", response.CancelReason)
		}
		return len(response.Events)
	}
	// The first response confirms the watcher.
	receive()
	return load{worker: func(*clientv3.Client, int) func(context.Context, int) error {
		return func(context.Context, int) error {
			for eventCount := 0; eventCount < *keyCount; {
				eventCount += receive()
			}
			return nil
		}
	}}
}
