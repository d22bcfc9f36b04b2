// The requests of Kubernetes' API servers. An operation is the update of one object; the rest follows from their number.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
)

const (
	prefix             = "/registry/pods/"
	objectsInNamespace = 1000
	objectsInPage      = 500
	objectsInFill      = 100
	// Each API server watches all objects.
	apiServers = 3
	// One update in so many begins with an old revision, and is repeated with the revision that its failure reads.
	updatesForConflict = 10
	// One namespace is listed for so many updates.
	updatesForList = 1000
)

var compactAt = flag.Int("compact-at", 0, "the update of the mix after which the store is compacted; 0 for none")

// retryCount is the number of writes that were repeated after a timeout or a change of the leader.
var retryCount atomic.Int64

// shouldRetry is true for an error that passes, and counts it. The write may have taken effect.
func shouldRetry(err error) bool {
	var named rpctypes.EtcdError
	isUnavailable := errors.As(err, &named) && named.Code() == codes.Unavailable
	if isUnavailable {
		retryCount.Add(1)
	}
	return isUnavailable
}

func namespace(object int) string {
	return fmt.Sprintf("%sns-%05d/", prefix, object/objectsInNamespace)
}

func objectKey(object int) string {
	return fmt.Sprintf("%spod-%09d", namespace(object), object)
}

// objectValue returns field names that all objects share, with random digits between them. So it compresses, as objects do.
func objectValue() string {
	value := make([]byte, 0, *valueBytes+64)
	for field := int64(0); len(value) < *valueBytes; field++ {
		value = strconv.AppendInt(append(value, `"metadata.managedFields.f:`...), field, 10)
		value = strconv.AppendUint(append(value, `":`...), rand.Uint64()>>12, 16)
	}
	return string(value[:*valueBytes])
}

func fillMix([]*clientv3.Client) load {
	*total = (*keyCount + objectsInFill - 1) / objectsInFill
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		return func(ctx context.Context, index int) error {
			var creates []clientv3.Op
			for object := index * objectsInFill; object < min((index+1)*objectsInFill, *keyCount); object++ {
				creates = append(creates, clientv3.OpPut(objectKey(object), objectValue()))
			}
			for {
				if _, err := client.Txn(ctx).Then(creates...).Commit(); !shouldRetry(err) {
					return err
				}
			}
		}
	}}
}

// list reads a namespace in pages, all at the revision of the first. Returns the mod revisions of its objects.
func list(client *clientv3.Client, namespace string, options ...clientv3.OpOption) (revisions []int64) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	options = append(options, clientv3.WithRange(clientv3.GetPrefixRangeEnd(namespace)), clientv3.WithLimit(objectsInPage))
	for from, revision := namespace, int64(0); ; {
		page, err := client.Get(ctx, from, append(options, clientv3.WithRev(revision))...)
		must(err)
		for _, object := range page.Kvs {
			revisions = append(revisions, object.ModRevision)
		}
		if !page.More {
			return revisions
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

// watch follows all objects with their previous values. Returns the count of its events.
func watch(client *clientv3.Client) *atomic.Int64 {
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify()}
	responses, count := client.Watch(context.Background(), prefix, options...), new(atomic.Int64)
	if created := <-responses; !created.Created {
		log.Fatalf("the watch was not created: %v", created.Err())
	}
	go func() {
		for response := range responses {
			must(response.Err())
			for _, event := range response.Events {
				if event.PrevKv == nil {
					log.Fatalf("the event of %s has no previous value", event.Kv.Key)
				}
			}
			count.Add(int64(len(response.Events)))
		}
	}()
	return count
}

// update replaces an object if it is unchanged since `revision`, and otherwise reads it and tries again. Returns the new
// revision.
func update(ctx context.Context, client *clientv3.Client, key string, revision int64) (int64, error) {
	for {
		isUnchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revision)
		answer, err := client.Txn(ctx).If(isUnchanged).Then(clientv3.OpPut(key, objectValue())).Else(clientv3.OpGet(key)).Commit()
		if shouldRetry(err) {
			continue
		}
		if err != nil {
			return 0, err
		}
		if answer.Succeeded {
			return answer.Header.Revision, nil
		}
		revision = answer.Responses[0].GetResponseRange().Kvs[0].ModRevision
	}
}

// compact returns when the history before a revision is removed, or when a request that timed out has begun to remove it.
func compact(client *clientv3.Client, revision int64) {
	for isRepeated := false; ; isRepeated = true {
		_, err := client.Compact(context.Background(), revision, clientv3.WithCompactPhysical())
		if isRepeated && errors.Is(err, rpctypes.ErrCompacted) {
			return
		}
		if !shouldRetry(err) {
			must(err)
			return
		}
	}
}

// apiServer is the state of the mix. Each object is updated by one worker.
type apiServer struct {
	revisions     []int64
	firstRevision int64
	updateCount   atomic.Int64
	eventCounts   []*atomic.Int64
	// The lists and the compaction in flight.
	background sync.WaitGroup
}

func mix(connected []*clientv3.Client) load {
	server := new(apiServer)
	for object := 0; object < *keyCount; object += objectsInNamespace {
		server.revisions = append(server.revisions, list(connected[0], namespace(object), clientv3.WithKeysOnly())...)
	}
	if len(server.revisions) != *keyCount {
		log.Fatalf("found %d of %d objects: run fill-mix first", len(server.revisions), *keyCount)
	}
	server.firstRevision = slices.Max(server.revisions)
	for number := range apiServers {
		server.eventCounts = append(server.eventCounts, watch(connected[number%len(connected)]))
	}
	return load{worker: server.worker, finish: server.finish}
}

func (server *apiServer) worker(client *clientv3.Client, number int) func(context.Context, int) error {
	return func(ctx context.Context, index int) (err error) {
		object := rand.N(*keyCount / *clients)**clients + number
		revision := server.revisions[object]
		if rand.N(updatesForConflict) == 0 {
			revision--
		}
		server.revisions[object], err = update(ctx, client, objectKey(object), revision)
		if server.updateCount.Add(1)%updatesForList == 0 {
			server.background.Go(func() { list(client, namespace(object)) })
		}
		if index == *compactAt && index > 0 {
			server.background.Go(func() { compact(client, server.firstRevision) })
		}
		return err
	}
}

// finish waits until each watcher has the event of each update. One that was repeated may have two.
func (server *apiServer) finish() {
	server.background.Wait()
	deadline := time.Now().Add(requestTimeout)
	for _, count := range server.eventCounts {
		for count.Load() < server.updateCount.Load() || count.Load() > server.updateCount.Load()+retryCount.Load() {
			if time.Now().After(deadline) {
				log.Fatalf("a watcher got %d events for %d updates", count.Load(), server.updateCount.Load())
			}
			time.Sleep(time.Millisecond)
		}
	}
}
