// Puts and gets of single keys.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func keyName(index int) string {
	return fmt.Sprintf("key/%08d", index)
}

// putting is a load of puts with random values. `choose` gives the key of an operation.
func putting(choose func(index int) int) load {
	return load{worker: func(client *clientv3.Client, number int) func(context.Context, int) error {
		random, value := rand.NewChaCha8([32]byte{byte(number), byte(number >> 8)}), make([]byte, *valueBytes)
		return func(ctx context.Context, index int) error {
			if _, err := random.Read(value); err != nil {
				return err
			}
			_, err := client.Put(ctx, keyName(choose(index)), string(value))
			return err
		}
	}}
}

func puts([]*clientv3.Client) load {
	return putting(func(int) int { return rand.N(*keyCount) })
}

func fill([]*clientv3.Client) load {
	*total = *keyCount
	return putting(func(index int) int { return index })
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
