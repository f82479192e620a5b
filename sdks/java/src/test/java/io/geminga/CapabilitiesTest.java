package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import geminga.v1.Common.Codec;
import geminga.v1.SubscriberGrpc;
import geminga.v1.SubscriberOuterClass.PeekRequest;
import io.geminga.GemingaException.Closed;
import io.geminga.GemingaException.Refused;
import io.geminga.Subscription.Start;
import io.opentelemetry.api.common.AttributeKey;
import io.opentelemetry.sdk.metrics.SdkMeterProvider;
import io.opentelemetry.sdk.metrics.data.HistogramPointData;
import io.opentelemetry.sdk.metrics.data.LongPointData;
import io.opentelemetry.sdk.testing.exporter.InMemoryMetricReader;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;

/** The calls and options that the shared suite's driver does not reach. */
class CapabilitiesTest extends WithServer {
    private void publish(String... values) throws InterruptedException {
        try (var producer = client.producer(topic)) {
            for (String value : values) producer.sendAsync(Message.builder().key(value).value(value).build());
        }
    }

    @Test
    void aReaderFindsThePresentEndAndSeeks() throws Exception {
        publish("a", "b");
        var reader = client.reader(topic).start(TopicPosition.offset(1)).open();
        assertEquals("b", reader.receiveAvailable().orElseThrow().keyText());
        assertEquals(Optional.empty(), reader.receive(Duration.ZERO));
        assertEquals(Optional.empty(), reader.receiveAvailable());
        publish("c");
        assertEquals("c", reader.receiveAvailable().orElseThrow().text());
        reader.seek(TopicPosition.EARLIEST);
        assertEquals("a", reader.receive().text());
        reader.seek(TopicPosition.LATEST);
        publish("d");
        assertEquals("d", reader.receive().text());
        assertTrue(assertThrows(Refused.class, () -> client.reader(topic).segments(9).open()).is(Reason.SEGMENT_NOT_FOUND));
        client.admin().deleteTopic(topic);
        assertTrue(assertThrows(Refused.class, reader::receive).is(Reason.TOPIC_NOT_FOUND));
        client.close();
        assertThrows(Closed.class, reader::receive);
    }

    @Test
    void batchesAreStoredWithTheirCodecAndPeekedAndPulled() throws Exception {
        String value = "long ".repeat(30_000);
        queue.consumer().close();
        for (BatchCompression compression : List.of(BatchCompression.LZ4, BatchCompression.ZSTD)) {
            var at = TopicPosition.offset(client.producerBuilder(topic).compression(compression).open().send(Message.of(value)).offset().getAsLong());
            var peek = PeekRequest.newBuilder().setTopic(Arguments.topic(topic)).setFrom(at.wire).build();
            assertEquals(Codec.valueOf("CODEC_" + compression), Tasks.await(client.call(SubscriberGrpc.getPeekMethod(), peek)).getDeliveries(0).getCodec());
            assertEquals(value, client.peek(topic, 0, at, 1).messages().getFirst().text());
            Received pulled = client.pull(topic, "s").receive(Duration.ofSeconds(30)).getFirst();
            assertEquals(value, pulled.text());
            pulled.accept().get();
        }
    }

    @Test
    void aNewerProducerOfANameFencesTheOlderOne() throws Exception {
        var named = client.producerBuilder(topic).name("ledger");
        Producer older = named.open();
        older.send(Message.of("a"));
        Producer newer = named.open();
        assertFalse(newer.send(Message.of("b")).duplicate());
        for (int i = 0; i < 2; i++) assertTrue(assertThrows(Refused.class, () -> older.send(Message.of("late"))).is(Reason.PRODUCER_FENCED));
        assertEquals(2, newer.send(Message.of("c")).offset().getAsLong());
        try (var txn = client.transaction().begin()) {
            assertTrue(assertThrows(Refused.class, () -> txn.send(newer, Message.of("d"))).is(Reason.INVALID_REQUEST));
        }
    }

    @Test
    void anExtendedHandlerOutlastsOneThatIsNot() throws Exception {
        var extended = new CompletableFuture<Void>();
        var otherCameAgain = new CompletableFuture<Void>();
        var accepted = new CompletableFuture<Integer>();
        publish("extends");
        queue.processingTimeMax(Duration.ofSeconds(1)).run(message -> {
            if (message.text().equals("extends")) {
                message.extend(Duration.ofMinutes(5)).get();
                extended.complete(null);
                otherCameAgain.get();
                message.accept().get();
                accepted.complete(message.attempt());
            } else if (message.attempt() == 1) {
                new CompletableFuture<Void>().get();
            } else {
                otherCameAgain.complete(null);
            }
        });
        extended.get();
        publish("hangs");
        assertEquals(1, accepted.get());
    }

    @Test
    void aCumulativeAcceptEndsTheEarlierMessagesOfAnOrderedSubscriptionOnly() throws Exception {
        publish("a", "b", "c");
        var ordered = client.subscription(topic, "ordered").type(Subscription.Type.EXCLUSIVE).start(Start.EARLIEST).consumer();
        List<Received> three = List.of(ordered.receive(), ordered.receive(), ordered.receive());
        three.get(1).acceptUpTo().get();
        assertEquals(1, client.admin().backlog(topic, "ordered"));
        three.get(2).accept().get();
        Received shared = queue.consumer().receive();
        assertTrue(assertThrows(Refused.class, () -> Tasks.await(shared.acceptUpTo())).is(Reason.INVALID_REQUEST));
        shared.accept().get();
    }

    @Test
    void aCheckerCommitsAMessageThatItsProducerLeftUndecided() throws Exception {
        client.admin().createTopic(topic, 1);
        var checked = new CompletableFuture<String>();
        var producer = client.halfProducer(topic).checkAfter(Duration.ofMillis(1)).open(message -> {
            checked.complete(message.id());
            return Decision.COMMIT;
        });
        String id = producer.prepare(Message.of("paid"));
        assertEquals("paid", client.reader(topic).open().receive().text());
        assertEquals(id, checked.get());
        assertTrue(producer.commit(id).duplicate());
    }

    @Test
    void anUpdateKeepsTheSettingsThatItDoesNotName() throws Exception {
        GemingaAdmin admin = client.admin();
        assertEquals(admin.createTopic(topic, 2, GemingaAdmin.Partitioner.KAFKA), admin.describeTopic(topic));
        var first = SubscriptionSettings.builder().type(Subscription.Type.parse("key-shared")).attemptsMax(3).ttl(Duration.ofHours(1)).backlogMaxMessages(9L);
        admin.createSubscription(topic, "s", first.build(), Start.EARLIEST);
        admin.updateSubscription(topic, "s", SubscriptionSettings.builder().attemptsMax(5).ttl(null).build());
        SubscriptionSettings stored = admin.listSubscriptions(topic).getFirst().settings();
        assertEquals(List.of(Subscription.Type.KEY_SHARED, 5, Optional.empty(), 9L), List.of(stored.type(), stored.attemptsMax(), stored.ttl(), stored.backlogMaxMessages().getAsLong()));
        admin.deleteSubscription(topic, "s");
        assertTrue(assertThrows(Refused.class, () -> admin.describeSubscription(topic, "s")).is(Reason.SUBSCRIPTION_NOT_FOUND));
    }

    @Test
    void deadLettersAreListedReplayedAndDiscarded() throws Exception {
        Consumer copies = deadLetters();
        publish("a", "b", "c");
        Consumer consumer = queue.consumer();
        for (int i = 0; i < 3; i++) {
            Received message = consumer.receive();
            message.reject("no " + message.text()).get();
            copies.receive();
        }
        GemingaAdmin admin = client.admin();
        var empty = new DeadLetterFilter();
        assertEquals(List.of("no a", "no b"), admin.listDeadLetters(topic, "s", 2).stream().map(DeadLetter::reason).toList());
        String id = admin.listDeadLetters(topic, "s", empty.withKey("b"), 9).getFirst().id();
        assertEquals(1, admin.replayDeadLetters(topic, "s", empty.withIds(List.of(id))));
        assertEquals("b", consumer.receive().text());
        assertThrows(IllegalArgumentException.class, () -> empty.withIds(List.of()));
        assertThrows(IllegalArgumentException.class, () -> admin.replayDeadLetters(topic, "s", empty));
        assertThrows(IllegalArgumentException.class, () -> admin.discardDeadLetters(topic, "s", empty));
        assertEquals(2, admin.discardDeadLetters(topic, "s"));
        assertEquals(List.of(), admin.listDeadLetters(topic, "s", 9));
    }

    @Test
    void metricsFollowTheConventions() throws Exception {
        var metrics = InMemoryMetricReader.create();
        var failsOnce = new AtomicBoolean();
        var builder = Client.builder(address).tokenSupplier(() -> {
            if (failsOnce.getAndSet(false)) throw new IllegalStateException("no token");
            return "token";
        });
        try (var provider = SdkMeterProvider.builder().registerMetricReader(metrics).build(); var measured = builder.meterProvider(provider).build()) {
            Producer producer = measured.producerBuilder(topic).memoryBytes(1_000).open();
            measured.producerBuilder(topic).memoryBytes(500).open();
            failsOnce.set(true);
            producer.send(Message.of("a"));
            assertThrows(Refused.class, () -> producer.send(Message.of(new byte[6 << 20])));
            var handled = new CompletableFuture<Void>();
            try (var _ = measured.subscription(topic, "s").type(Subscription.Type.SHARED).start(Start.EARLIEST).run(message -> handled.complete(null))) {
                handled.get();
            }
            var values = new HashMap<String, Long>();
            for (var metric : metrics.collectAllMetrics()) {
                for (var point : metric.getData().getPoints()) {
                    assertEquals("public/default/" + topic, point.getAttributes().get(AttributeKey.stringKey("messaging.destination.name")));
                    String failure = point.getAttributes().get(AttributeKey.stringKey("error.type"));
                    values.put(metric.getName() + (failure == null ? "" : " " + failure),
                            point instanceof LongPointData sum ? sum.getValue() : ((HistogramPointData) point).getCount());
                }
            }
            Map.of("messaging.client.sent.messages", 1L, "messaging.client.sent.messages MESSAGE_TOO_LARGE", 1L, "messaging.client.consumed.messages", 1L,
                    "messaging.client.operation.duration", 1L, "messaging.process.duration", 1L, "geminga.client.buffer.usage", 0L, "geminga.client.buffer.limit", 1_500L,
                    "geminga.client.retries unavailable", 1L)
                    .forEach((name, value) -> assertEquals(value, values.get(name), name));
        }
    }

    @Test
    void aStandaloneHasItsResourcesAndAFailedStartQuotesItsLog() throws Exception {
        try (var server = Testing.standalone().resources("{kind: Topic, metadata: {name: orders}, spec: {segments: 2}}").start()) {
            assertEquals(2, server.client().admin().describeTopic("orders").segments());
        }
        String error = assertThrows(IOException.class, () -> Testing.standalone().resources("kind: Unheard").start()).getMessage();
        assertTrue(error.contains("has ended") && error.contains("Unheard"), error);
    }
}
