// Makes the calls of Terraform's RabbitMQ provider with its client library: apply, plan and destroy. The argument is the API's URL.
package main

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path"
	"reflect"

	rabbit "github.com/michaelklishin/rabbit-hole/v3"
)

const host = "/terraform"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func same[T any](got, sent T) {
	if !reflect.DeepEqual(got, sent) {
		panic(fmt.Sprintf("sent %#v, read %#v", sent, got))
	}
}

func gone[T any](_ T, err error) {
	var response rabbit.ErrorResponse
	if !errors.As(err, &response) || response.StatusCode != 404 {
		panic(fmt.Sprintf("expected 404, got %v", err))
	}
}

func main() {
	client := must(rabbit.NewClient(os.Args[1], "guest", "guest"))
	arguments := map[string]any{"x-queue-type": "quorum", "x-max-length": 9.0}
	policy := rabbit.Policy{Vhost: host, Name: "ttl", Pattern: "^jobs", ApplyTo: "queues", Priority: 1, Definition: rabbit.PolicyDefinition{"message-ttl": 5000.0}}
	binding := rabbit.BindingInfo{Vhost: host, Source: "events", Destination: "jobs", DestinationType: "queue", RoutingKey: "order.#", Arguments: map[string]any{"a": "b"}}

	must(client.PutVhost(host, rabbit.VhostSettings{DefaultQueueType: "undefined"}))
	must(client.PutVhost(host, rabbit.VhostSettings{Description: "shop"}))
	must(client.DeleteVhostLimits(host, rabbit.VhostLimits{"max-connections", "max-queues"}))
	must(client.PutVhostLimits(host, rabbit.VhostLimitsValues{}))
	must(client.PutUser("app", rabbit.UserSettings{Password: "secret", Tags: rabbit.UserTags{"management"}}))
	must(client.UpdatePermissionsIn(host, "app", rabbit.Permissions{Write: "^events$", Read: ".*"}))
	must(client.DeclareExchange(host, "events", rabbit.ExchangeSettings{Type: "topic", Durable: true}))
	must(client.DeclareQueue(host, "jobs", rabbit.QueueSettings{Durable: true, Arguments: arguments}))
	must(client.PutPolicy(host, "ttl", policy))
	location := must(client.DeclareBinding(host, binding)).Header.Get("Location")
	binding.PropertiesKey = must(url.PathUnescape(path.Base(location)))

	vhost, queue, exchange := must(client.GetVhost(host)), must(client.GetQueue(host, "jobs")), must(client.GetExchange(host, "events"))
	same([]any{vhost.Name, vhost.Description, vhost.Tracing, len(must(client.GetVhostLimits(host)))}, []any{host, "shop", false, 0})
	same([]any{queue.Name, queue.Vhost, queue.Durable, bool(queue.AutoDelete), queue.Arguments}, []any{"jobs", host, true, false, arguments})
	same([]any{exchange.Name, exchange.Vhost, exchange.Type, exchange.Durable, len(exchange.Arguments)}, []any{"events", host, "topic", true, 0})
	same(must(client.GetUser("app")).Tags, rabbit.UserTags{"management"})
	same(must(client.GetPermissionsIn(host, "app")), rabbit.PermissionInfo{User: "app", Vhost: host, Write: "^events$", Read: ".*"})
	same(must(client.GetPolicy(host, "ttl")), &policy)
	same(must(client.ListQueueBindingsBetween(host, "events", "jobs")), []rabbit.BindingInfo{binding})
	fmt.Println("no changes")

	must(client.DeleteBinding(host, binding))
	same(len(must(client.ListQueueBindingsBetween(host, "events", "jobs"))), 0)
	must(client.DeletePolicy(host, "ttl"))
	gone(client.GetPolicy(host, "ttl"))
	must(client.DeleteQueue(host, "jobs"))
	gone(client.GetQueue(host, "jobs"))
	must(client.DeleteExchange(host, "events"))
	gone(client.GetExchange(host, "events"))
	must(client.ClearPermissionsIn(host, "app"))
	gone(client.GetPermissionsIn(host, "app"))
	must(client.DeleteUser("app"))
	gone(client.GetUser("app"))
	must(client.DeleteVhost(host))
	gone(client.GetVhost(host))
	fmt.Println("destroyed")
}
