// The loads of tests/speed/bench/logins. Users are numbered, and each has a password of its own.

package main

import (
	"context"
	"flag"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

var firstUser = flag.Int("first-user", 0, "number of the first user of add-users and first-login, and of the user of repeated-login")

func credentials(number int) (name, password string) {
	return fmt.Sprintf("user%d", number), fmt.Sprintf("password%d", number)
}

// addUsers adds one user in each operation. The server hashes the password, at its own bcrypt cost.
func addUsers([]*clientv3.Client) load {
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		return func(ctx context.Context, index int) error {
			name, password := credentials(*firstUser + index)
			_, err := client.UserAdd(ctx, name, password)
			return err
		}
	}}
}

// loggingIn is a load of logins. `choose` gives the user of an operation.
func loggingIn(choose func(index int) int) load {
	return load{worker: func(client *clientv3.Client, _ int) func(context.Context, int) error {
		return func(ctx context.Context, index int) error {
			name, password := credentials(choose(index))
			answer, err := client.Authenticate(ctx, name, password)
			if err == nil && answer.Token == "" {
				return fmt.Errorf("the login of %s returned no token", name)
			}
			return err
		}
	}}
}

// firstLogins logs in as another user in each operation.
func firstLogins([]*clientv3.Client) load {
	return loggingIn(func(index int) int { return *firstUser + index })
}

// repeatedLogins logs in as the same user in all operations.
func repeatedLogins([]*clientv3.Client) load {
	return loggingIn(func(int) int { return *firstUser })
}

// getsAndPuts alternates between a get and a put.
func getsAndPuts(connected []*clientv3.Client) load {
	return load{worker: func(client *clientv3.Client, number int) func(context.Context, int) error {
		get, put := gets(connected).worker(client, number), puts(connected).worker(client, number)
		return func(ctx context.Context, index int) error {
			if index%2 == 0 {
				return get(ctx, index)
			}
			return put(ctx, index)
		}
	}}
}
