package main

import (
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func putsAndGets(r *round) {
	first := put(r, "go/a", "1")
	again, err := r.Put(r, "go/a", "\x00\xff binary", clientv3.WithPrevKV())
	succeeds(err)
	equal("previous value", string(again.PrevKv.Value), "1")
	answer, err := r.Get(r, "go/a")
	succeeds(err)
	equal("keys", keysOf(answer.Kvs), []string{"go/a"})
	kv := answer.Kvs[0]
	equal("value", string(kv.Value), "\x00\xff binary")
	equal("version", kv.Version, 2)
	equal("revisions", []int64{kv.CreateRevision, kv.ModRevision}, []int64{first, again.Header.Revision})
	old, err := r.Get(r, "go/a", clientv3.WithRev(first))
	succeeds(err)
	equal("value at an earlier revision", string(old.Kvs[0].Value), "1")
	none, err := r.Get(r, "go/none")
	succeeds(err)
	equal("count of a missing key", none.Count, 0)
	_, err = r.Put(r, "go/a", "", clientv3.WithIgnoreValue())
	succeeds(err)
	equal("kept value", value(r, "go/a"), "\x00\xff binary")
}

func ranges(r *round) {
	var all []string
	for number := range 25 {
		all = append(all, fmt.Sprintf("go/r/%02d", number))
		put(r, all[number], fmt.Sprint(99-number))
	}
	get := func(key string, options ...clientv3.OpOption) *clientv3.GetResponse {
		answer, err := r.Get(r, key, options...)
		succeeds(err)
		return answer
	}
	page := get("go/r/", clientv3.WithPrefix(), clientv3.WithLimit(10))
	equal("first page", keysOf(page.Kvs), all[:10])
	equal("count and more", fmt.Sprint(page.Count, page.More), "25 true")
	rest := get(all[9]+"\x00", clientv3.WithRange(clientv3.GetPrefixRangeEnd("go/r/")))
	equal("the rest", keysOf(rest.Kvs), all[10:])
	equal("more", rest.More, false)
	largest := get("go/r/", clientv3.WithPrefix(), clientv3.WithLimit(1),
		clientv3.WithSort(clientv3.SortByValue, clientv3.SortDescend))
	equal("largest value", keysOf(largest.Kvs), all[:1])
	equal("last key", keysOf(get("go/r/", clientv3.WithLastKey()...).Kvs), all[24:])
	counted := get("go/r/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	equal("only the count", fmt.Sprint(len(counted.Kvs), counted.Count), "0 25")
	for _, kv := range get("go/r/", clientv3.WithPrefix(), clientv3.WithKeysOnly()).Kvs {
		equal("value of a key alone", len(kv.Value), 0)
	}
	recent := get("go/r/", clientv3.WithPrefix(), clientv3.WithMinModRev(page.Kvs[9].ModRevision))
	equal("recent keys", keysOf(recent.Kvs), all[9:])
}

// All parts of a streamed range together are the answer of the plain one.
func streamedRanges(r *round) {
	if r.isOld {
		return
	}
	whole, err := r.Get(r, "go/r/", clientv3.WithPrefix())
	succeeds(err)
	stream, err := r.GetStream(r, "go/r/", clientv3.WithPrefix())
	succeeds(err)
	streamed, err := clientv3.GetStreamToGetResponse(stream)
	succeeds(err)
	equal("keys", keysOf(streamed.Kvs), keysOf(whole.Kvs))
	equal("count", streamed.Count, whole.Count)
	equal("revision", streamed.Header.Revision, whole.Header.Revision)
}

func deletes(r *round) {
	some, err := r.Delete(r, "go/r/00", clientv3.WithRange("go/r/03"), clientv3.WithPrevKV())
	succeeds(err)
	equal("deleted keys", keysOf(some.PrevKvs), []string{"go/r/00", "go/r/01", "go/r/02"})
	rest, err := r.Delete(r, "go/r/", clientv3.WithPrefix())
	succeeds(err)
	equal("deleted with the prefix", rest.Deleted, 22)
	none, err := r.Delete(r, "go/none")
	succeeds(err)
	equal("deleted of a missing key", none.Deleted, 0)
	equal("revision, where nothing is deleted", none.Header.Revision, rest.Header.Revision)
}

func transactions(r *round) {
	put(r, "go/t", "old")
	done, err := r.Txn(r).If(
		clientv3.Compare(clientv3.Value("go/t"), "=", "old"),
		clientv3.Compare(clientv3.Version("go/t"), ">", 0),
		clientv3.Compare(clientv3.CreateRevision("go/none"), "=", 0),
		clientv3.Compare(clientv3.LeaseValue("go/t"), "=", clientv3.NoLease),
	).Then(
		clientv3.OpPut("go/t", "new"),
		clientv3.OpGet("go/t"),
		clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("go/n", "nested")}, nil),
		clientv3.OpDelete("go/a"),
	).Else(clientv3.OpPut("go/t", "wrong")).Commit()
	succeeds(err)
	equal("succeeded", done.Succeeded, true)
	equal("a value that the transaction has put", string(done.Responses[1].GetResponseRange().Kvs[0].Value), "new")
	equal("deleted", done.Responses[3].GetResponseDeleteRange().Deleted, 1)
	nested, err := r.Get(r, "go/n")
	succeeds(err)
	equal("revision of the nested put", nested.Kvs[0].ModRevision, done.Header.Revision)
	other, err := r.Txn(r).If(clientv3.Compare(clientv3.ModRevision("go/t"), "<", 1)).Else(clientv3.OpGet("go/t")).Commit()
	succeeds(err)
	equal("succeeded", other.Succeeded, false)
	equal("value", string(other.Responses[0].GetResponseRange().Kvs[0].Value), "new")
}

func wrongRequests(r *round) {
	_, err := r.Put(r, "", "x")
	failsWith(err, rpctypes.ErrEmptyKey)
	_, err = r.Put(r, "go/none", "", clientv3.WithIgnoreValue())
	failsWith(err, rpctypes.ErrKeyNotFound)
	_, err = r.Put(r, "go/t", "x", clientv3.WithLease(77))
	failsWith(err, rpctypes.ErrLeaseNotFound)
	_, err = r.Put(r, "go/big", strings.Repeat("x", 1_600_000))
	failsWith(err, rpctypes.ErrRequestTooLarge)
	_, err = r.Txn(r).Then(clientv3.OpPut("go/x", "1"), clientv3.OpPut("go/x", "2")).Commit()
	failsWith(err, rpctypes.ErrDuplicateKey)
	_, err = r.Txn(r).Then(slices.Repeat([]clientv3.Op{clientv3.OpGet("go/x")}, 129)...).Commit()
	failsWith(err, rpctypes.ErrTooManyOps)
}

// put returns the revision of the put.
func put(r *round, key, value string, options ...clientv3.OpOption) int64 {
	answer, err := r.Put(r, key, value, options...)
	succeeds(err)
	return answer.Header.Revision
}

// value is that of a key that has one.
func value(r *round, key string) string {
	answer, err := r.Get(r, key)
	succeeds(err)
	equal("keys", keysOf(answer.Kvs), []string{key})
	return string(answer.Kvs[0].Value)
}

func keysOf(kvs []*mvccpb.KeyValue) []string {
	keys := []string{}
	for _, kv := range kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys
}
