package geminga

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

const nameBytesMax = 200

func checkName(kind, name string) error {
	forbidden := func(c rune) bool {
		return !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.ContainsRune("._~-", c))
	}
	if name == "" || name == "." || name == ".." || len(name) > nameBytesMax || strings.ContainsFunc(name, forbidden) {
		return refusal(ReasonInvalidName, "%.80q is not a valid %s name: use 1 to %d characters of A-Z a-z 0-9 . _ ~ -", name, kind, nameBytesMax)
	}
	return nil
}

// fullTopic takes tenant/namespace/topic, or a bare topic of public/default.
func fullTopic(topic string) (string, error) {
	if !strings.Contains(topic, "/") {
		topic = "public/default/" + topic
	}
	parts := strings.Split(topic, "/")
	if len(parts) != 3 {
		return "", refusal(ReasonInvalidName, "%.80q is neither a bare topic nor tenant/namespace/topic", topic)
	}
	for i, kind := range []string{"tenant", "namespace", "topic"} {
		if err := checkName(kind, parts[i]); err != nil {
			return "", err
		}
	}
	return topic, nil
}

// subscriptionOf checks both names, and returns the topic's full one.
func subscriptionOf(topic, subscription string) (string, error) {
	topic, err := fullTopic(topic)
	if err != nil {
		return "", err
	}
	return topic, checkName("subscription", subscription)
}

// consumerName is the given name, or a random one.
func consumerName(name string) (string, error) {
	if name == "" {
		return fmt.Sprintf("consumer-%016x", rand.Uint64()), nil
	}
	return name, checkName("consumer", name)
}

// orZero reads options that may be nil.
func orZero[T any](options *T) (zero T) {
	if options == nil {
		return zero
	}
	return *options
}
