// Puts, gets and lists of keys with random values.

package main

import (
	"context"
	crand "crypto/rand"
	"flag"
	"fmt"
	"math/rand/v2"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Keys are those of `kvorumctl bench`, which can then read them.
const keyPrefix = "bench/"

var (
	firstKey   = flag.Int("first", 0, "number of the first key that fill writes")
	batch      = flag.Int("batch", 1, "puts of fill in one transaction; 1 for plain puts")
	isShuffled = flag.Bool("shuffle", false, "fill writes the keys in a random order")
)

func keyName(index int) string {
	return fmt.Sprintf("%s%010d", keyPrefix, index)
}

// putting is a load of puts with random values. `choose` gives the keys of an operation.
func putting(choose func(index int) []int) load {
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		var seed [32]byte
		crand.Read(seed[:])
		random, value := rand.NewChaCha8(seed), make([]byte, *valueBytes)
		return func(ctx context.Context, index int) (err error) {
			var puts []clientv3.Op
			for _, key := range choose(index) {
				if _, err := random.Read(value); err != nil {
					return err
				}
				puts = append(puts, clientv3.OpPut(keyName(key), string(value)))
			}
			if len(puts) == 1 {
				_, err = client.Do(ctx, puts[0])
			} else {
				_, err = client.Txn(ctx).Then(puts...).Commit()
			}
			return err
		}
	}}
}

func puts([]*clientv3.Client) load {
	return putting(func(int) []int { return []int{rand.N(*keyCount)} })
}

// fill writes each key once, or stops after -total operations.
func fill([]*clientv3.Client) load {
	keys := make([]int, *keyCount)
	for index := range keys {
		keys[index] = *firstKey + index
	}
	if *isShuffled {
		rand.Shuffle(len(keys), func(one, other int) { keys[one], keys[other] = keys[other], keys[one] })
	}
	if all := (len(keys) + *batch - 1) / *batch; *total == 0 || *total > all {
		*total = all
	}
	return putting(func(index int) []int { return keys[index**batch : min((index+1)**batch, len(keys))] })
}

func gets([]*clientv3.Client) load {
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		return func(ctx context.Context, _ int) error {
			key := keyName(rand.N(*keyCount))
			answer, err := client.Get(ctx, key)
			if err == nil && answer.Count != 1 {
				return fmt.Errorf("%s is missing: fill the store first", key)
			}
			return err
		}
	}}
}

// lists reads all keys in pages, as an API server of Kubernetes does.
func lists([]*clientv3.Client) load {
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		return func(context.Context, int) error {
			if count := len(list(client, keyPrefix)); count != *keyCount {
				return fmt.Errorf("a list has %d keys of %d", count, *keyCount)
			}
			return nil
		}
	}}
}
