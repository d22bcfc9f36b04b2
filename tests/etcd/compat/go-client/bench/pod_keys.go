// The keys of pods, computed from their number, so that a load of 100 million keys needs no memory for them.
//
// A key has 45 bytes on average: /registry/pods/<namespace>/<deployment>-<template hash>-<suffix>. Consecutive numbers are
// in the same deployment and namespace. All names are random, so the order of the numbers is not that of the keys.

package main

import "math/bits"

const (
	namespacesMax = 5000
	letters       = "abcdefghijklmnopqrstuvwxyz"
	// The characters of the names that Kubernetes generates.
	generatedCharacters = "bcdfghjklmnpqrstvwxz2456789"
	podsInGroup         = 64
)

// The replicas of the deployments in each group of pods. They add up to podsInGroup.
var replicaCounts = []int{1, 3, 20, 2, 5, 1, 10, 3, 2, 12, 5}

// scramble is the finalizer of SplitMix64.
func scramble(number uint64) uint64 {
	number += 0x9e3779b97f4a7c15
	number = (number ^ number>>30) * 0xbf58476d1ce4e5b9
	number = (number ^ number>>27) * 0x94d049bb133111eb
	return number ^ number>>31
}

// appendName appends up to 12 characters of the alphabet, which the seed chooses.
func appendName(key []byte, alphabet string, length, seed uint64) []byte {
	random := scramble(seed)
	for range length {
		var character uint64
		character, random = bits.Mul64(random, uint64(len(alphabet)))
		key = append(key, alphabet[character])
	}
	return key
}

// appendPodKey appends the key of a pod, whose number is below -keys.
func appendPodKey(key []byte, pod int) []byte {
	groupCount := (*keyCount + podsInGroup - 1) / podsInGroup
	namespaceSeed := scramble(uint64(pod / podsInGroup * min(namespacesMax, groupCount) / groupCount))
	replica := pod % podsInGroup
	for _, replicaCount := range replicaCounts {
		if replica < replicaCount {
			break
		}
		replica -= replicaCount
	}
	deploymentSeed := scramble(1<<40 + uint64(pod-replica))

	key = append(key, prefix...)
	key = append(appendName(key, letters, 5+namespaceSeed%4, namespaceSeed), '/')
	key = append(appendName(key, letters, 4+deploymentSeed%5, deploymentSeed), '-')
	key = append(appendName(key, generatedCharacters, 9+deploymentSeed%2, deploymentSeed+1), '-')
	key = appendName(key, generatedCharacters, 4, 2<<40+uint64(pod))
	// The replicas differ in the last character, because five random ones would collide in a large store.
	return append(key, generatedCharacters[(deploymentSeed>>8+uint64(replica))%uint64(len(generatedCharacters))])
}

// shuffledPod returns the pod at a position of a random order of all pods. Each seed gives another order.
func shuffledPod(position int, seed uint64) int {
	width := bits.Len(uint(*keyCount))
	mask, pod := uint64(1)<<width-1, uint64(position%*keyCount)
	// Each step is a permutation of the numbers of this width. Repeating it until the result is a pod permutes the pods.
	for {
		for round := range uint64(3) {
			random := scramble(3*seed + round)
			pod = (pod*(random|1) + random>>32) & mask
			pod ^= pod >> (width/2 + 1)
		}
		if pod < uint64(*keyCount) {
			return int(pod)
		}
	}
}
