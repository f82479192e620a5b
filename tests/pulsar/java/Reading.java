import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.apache.pulsar.client.admin.LongRunningProcessStatus;
import org.apache.pulsar.client.api.Consumer;
import org.apache.pulsar.client.api.Message;
import org.apache.pulsar.client.api.MessageId;
import org.apache.pulsar.client.api.Producer;
import org.apache.pulsar.client.api.PulsarClientException;
import org.apache.pulsar.client.api.Range;
import org.apache.pulsar.client.api.Reader;
import org.apache.pulsar.client.api.ReaderBuilder;
import org.apache.pulsar.client.api.SubscriptionType;
import org.apache.pulsar.client.api.TableView;

public final class Reading extends Scenario {
    /** It waits in vain if the broker names a last message that the reader will not get. */
    static List<String> rest(Reader<byte[]> reader) throws Exception {
        List<String> values = new ArrayList<>();
        while (reader.hasMessageAvailable()) {
            values.add(text(Objects.requireNonNull(reader.readNext(TIMEOUT, TimeUnit.SECONDS), "no message came")));
        }
        return values;
    }

    private ReaderBuilder<byte[]> from(MessageId start) {
        return client.newReader().topic(topic).startMessageId(start);
    }

    public void aReaderWithAHashRangeGetsOnlyItsKeys() throws Exception {
        sendAsKeys(numbers(0, 40));
        Reader<byte[]> reader = from(MessageId.earliest).keyHashRange(Range.of(0, 20_000)).receiverQueueSize(2).create();
        for (String key : keysIn(0, 20_000, numbers(0, 40))) equal(key, text(reader.readNext(TIMEOUT, TimeUnit.SECONDS)));
    }

    public void aReaderHasItsNameForItselfAndShowsItsBacklogUnderIt() throws Exception {
        Reader<byte[]> reader = from(MessageId.earliest).subscriptionName(SUBSCRIPTION).create();
        fails(PulsarClientException.ConsumerBusyException.class, () -> from(MessageId.earliest).subscriptionName(SUBSCRIPTION).create());
        fails(PulsarClientException.NotAllowedException.class, () -> consumer(SubscriptionType.Exclusive).subscribe());
        send(unbatched().create(), numbers(0, 5));
        for (String value : numbers(0, 2)) equal(value, text(reader.readNext(TIMEOUT, TimeUnit.SECONDS)));
        eventually("the backlog is 3", () -> admin.topics().getStats(topic).getSubscriptions().get(SUBSCRIPTION).getMsgBacklog() == 3);
        equal(List.of(SUBSCRIPTION), admin.topics().getSubscriptions(topic));
        reader.close();
        eventually("the reader is gone", () -> admin.topics().getSubscriptions(topic).isEmpty());
        from(MessageId.earliest).subscriptionName(SUBSCRIPTION).create();
    }

    public void aReaderBeginsAnywhereInABatchAndKnowsTheEnd() throws Exception {
        equal(List.of(), rest(from(MessageId.earliest).create()));
        List<MessageId> ids = send(batchesOf(4).create(), numbers(0, 12));
        equal(numbers(0, 12), rest(from(MessageId.earliest).create()));
        equal(numbers(6, 12), rest(from(ids.get(5)).create()));
        equal(numbers(5, 12), rest(from(ids.get(5)).startMessageIdInclusive().create()));
        equal(numbers(8, 12), rest(from(ids.get(7)).create()));
        equal(List.of(), rest(from(MessageId.latest).create()));
    }

    public void aTerminatedTopicRefusesProducersAndEndsAfterItsDelayedMessage() throws Exception {
        Consumer<byte[]> consumer = consumer(SubscriptionType.Shared).subscribe();
        Producer<byte[]> producer = unbatched().create();
        producer.newMessage().value(bytes("delayed")).deliverAfter(2, TimeUnit.SECONDS).send();
        MessageId last = producer.send(bytes("last"));
        Reader<byte[]> reader = from(MessageId.earliest).create();
        for (int call = 0; call < 2; call++) equal(last, admin.topics().terminateTopicAsync(topic).get());
        fails(PulsarClientException.TopicTerminatedException.class, () -> producer.send(bytes("late")));
        fails(PulsarClientException.TopicTerminatedException.class, () -> unbatched().create());
        List<String> values = new ArrayList<>();
        while (values.size() < 2) {
            Message<byte[]> message = next(consumer);
            equal(false, consumer.hasReachedEndOfTopic());
            values.add(text(message));
            consumer.acknowledge(message);
        }
        equal(Set.of("delayed", "last"), Set.copyOf(values));
        eventually("the consumer is at the end", consumer::hasReachedEndOfTopic);
        equal(false, reader.hasReachedEndOfTopic());
        equal(List.of("delayed", "last"), rest(reader));
        eventually("the reader is at the end", reader::hasReachedEndOfTopic);
    }

    /** After a seek the reader connects again with its old start id. */
    public void aReaderSeeksByTime() throws Exception {
        Producer<byte[]> producer = batchesOf(2).create();
        send(producer, numbers(0, 4));
        long between = System.currentTimeMillis() + 1;
        eventually("the clock has moved on", () -> System.currentTimeMillis() > between);
        send(producer, numbers(4, 8));
        Reader<byte[]> reader = from(MessageId.earliest).create();
        reader.seek(between);
        equal("4", text(reader.readNext(TIMEOUT, TimeUnit.SECONDS)));
    }

    public void aSubscriptionSeeksIntoABatchAndBackToTheBeginning() throws Exception {
        Consumer<byte[]> consumer = consumer(SubscriptionType.Exclusive).startMessageIdInclusive().enableBatchIndexAcknowledgment(true).subscribe();
        List<MessageId> ids = send(batchesOf(4).create(), numbers(0, 12));
        List<Message<byte[]>> received = expect(consumer, numbers(0, 12));
        consumer.acknowledgeCumulative(received.get(11));
        consumer.seek(ids.get(6));
        expect(consumer, numbers(6, 12));
        consumer.seek(received.get(6).getMessageId());
        for (Message<byte[]> message : expect(consumer, numbers(6, 12))) consumer.acknowledge(message);
        backlogEmpties();
        consumer.seek(MessageId.earliest);
        expect(consumer, numbers(0, 12));
    }

    /** The client drops the sought message without an ack. No broker can tell that from a message that is being processed. */
    public void theEntryThatAClientCutsAfterItsSeekComesAgainUntilItIsAcknowledged() throws Exception {
        Consumer<byte[]> consumer = consumer(SubscriptionType.Exclusive).subscribe();
        List<MessageId> ids = send(batchesOf(4).create(), numbers(0, 12));
        consumer.seek(ids.get(5));
        for (Message<byte[]> message : expect(consumer, numbers(6, 12))) consumer.acknowledge(message);
        consumer.close();
        consumer = consumer(SubscriptionType.Exclusive).subscribe();
        expect(consumer, numbers(4, 8));
        consumer.seek(ids.get(5));
        consumer.acknowledgeCumulative(expect(consumer, numbers(6, 12)).get(5));
        backlogEmpties();
    }

    public void aTableViewLoadsWhenTheLastMessageIsACompactedDeletion() throws Exception {
        Producer<byte[]> producer = batchesOf(3).create();
        for (String pair : List.of("a=1", "b=2", "c=3", "a=4", "c=", "d=5", "d=")) {
            producer.newMessage().key(pair.substring(0, 1)).value(pair.length() == 2 ? null : bytes(pair.substring(2))).sendAsync();
        }
        producer.flush();
        admin.topics().triggerCompaction(topic);
        eventually("it is compacted", () -> admin.topics().compactionStatus(topic).status == LongRunningProcessStatus.Status.SUCCESS);
        equal(List.of("2", "4"), rest(from(MessageId.earliest).readCompacted(true).create()));
        TableView<byte[]> table = client.newTableView().topic(topic).createAsync().get(TIMEOUT, TimeUnit.SECONDS);
        equal(Set.of("a", "b"), table.keySet());
        producer.newMessage().key("e").value(bytes("6")).sendAsync();
        producer.flush();
        eventually("the table follows the topic", () -> table.containsKey("e"));
    }
}
