package io.geminga;

import geminga.admin.v1.ConsoleGrpc;
import geminga.admin.v1.ConsoleOuterClass;
import geminga.admin.v1.ConsoleOuterClass.DeadLetterFilter;
import geminga.admin.v1.ConsoleOuterClass.DiscardDeadLettersRequest;
import geminga.admin.v1.ConsoleOuterClass.ListDeadLettersRequest;
import geminga.admin.v1.ConsoleOuterClass.ReplayDeadLettersRequest;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.function.Predicate;

/**
 * The dead letters of a subscription that were neither replayed nor discarded. It is immutable: each condition returns a narrower selection, and may be given
 * once. A call that fails may have handled some of them, and may be repeated.
 */
public final class DeadLetters {
    /** The largest page that the server gives. */
    private static final int PAGE_LETTERS = 200;

    /**
     * One dead letter.
     *
     * @param id its segment and offset in the dead-letter topic, for {@link #withIds}
     * @param message its key, value and headers, each cut to 4,096 bytes. A reader of the dead-letter topic gets the whole
     * @param cut some of the message is missing
     * @param origin its segment and offset in its own topic
     * @param attempts the number of its deliveries
     * @param reason the reason of its reject, or the error of its last attempt
     * @param foreign it belongs to another subscription that shares the dead-letter topic, so a replay and a discard leave it alone
     */
    public record Letter(String id, Stored message, boolean cut, String origin, int attempts, String reason, boolean foreign) {
        private static Letter of(ConsoleOuterClass.DeadLetter letter) {
            var found = letter.getMessage();
            var content = Message.builder().key(found.hasKey() ? found.getKey().toByteArray() : null).value(found.hasValue() ? found.getValue().toByteArray() : null);
            found.getHeadersList().forEach(header -> content.header(header.getName(), header.getValue().toByteArray()));
            if (found.hasEventTimeMs() && found.getEventTimeMs() >= 0) content.eventTime(Instant.ofEpochMilli(found.getEventTimeMs()));
            var message = new Stored(content.build().wire, letter.getSegment(), found.getOffset(), found.getPublishTimeMs(), "");
            return new Letter(letter.getSegment() + ":" + found.getOffset(), message, found.getCut(), letter.getOrigin(), letter.getAttempts(), letter.getReason(),
                    letter.getForeign());
        }
    }

    private final Client client;
    private final ListDeadLettersRequest selection;

    DeadLetters(Client client, String topic, String subscription) {
        this(client, ListDeadLettersRequest.newBuilder().setTopic(topic).setSubscription(subscription).build());
    }

    private DeadLetters(Client client, ListDeadLettersRequest selection) {
        this.client = client;
        this.selection = selection;
    }

    /** Selects those with these ids: from 1 to 1,000 of them. */
    public DeadLetters withIds(Collection<String> ids) {
        // None would select all.
        Arguments.within("the number of ids", ids.size(), 1, 1_000);
        return with(filter("withIds", it -> it.getIdsCount() > 0).addAllIds(ids));
    }

    /** Selects those with this key. */
    public DeadLetters withKey(String key) {
        return with(filter("withKey", DeadLetterFilter::hasKey).setKey(key));
    }

    /** Selects those with this header. */
    public DeadLetters withHeader(String name, String value) {
        return with(filter("withHeader", DeadLetterFilter::hasHeaderValue).setHeader(text("name", name)).setHeaderValue(value));
    }

    /** Selects those whose reason contains this text. */
    public DeadLetters withReason(String part) {
        return with(filter("withReason", it -> !it.getReason().isEmpty()).setReason(text("part", part)));
    }

    /** Selects those that became dead letters at or after this time. */
    public DeadLetters since(Instant time) {
        return with(filter("since", DeadLetterFilter::hasSinceMs).setSinceMs(Arguments.epochMillis("since", time)));
    }

    /** Selects those that became dead letters before this time. */
    public DeadLetters until(Instant time) {
        return with(filter("until", DeadLetterFilter::hasUntilMs).setUntilMs(Arguments.epochMillis("until", time)));
    }

    /** Returns at most {@code max} of them: by segment, the oldest first. */
    public List<Letter> list(int max) throws InterruptedException {
        Arguments.within("max", max, 1, Integer.MAX_VALUE);
        var request = selection.toBuilder();
        var all = new ArrayList<Letter>();
        do {
            var page = Tasks.await(client.call(ConsoleGrpc.getListDeadLettersMethod(), request.setPageSize(Math.min(max - all.size(), PAGE_LETTERS)).build()));
            page.getLettersList().forEach(letter -> all.add(Letter.of(letter)));
            request.setPageToken(page.getNextPageToken());
        } while (all.size() < max && !request.getPageToken().isEmpty());
        return List.copyOf(all);
    }

    /** Redelivers them to their subscription, each once, and returns their number. */
    public long replay() throws InterruptedException {
        var request = ReplayDeadLettersRequest.newBuilder().setTopic(selection.getTopic()).setSubscription(selection.getSubscription());
        if (selection.hasFilter()) request.setFilter(selection.getFilter());
        long replayed = 0;
        do {
            var page = Tasks.await(client.call(ConsoleGrpc.getReplayDeadLettersMethod(), request.build()));
            replayed += page.getReplayed();
            request.setPageToken(page.getNextPageToken());
        } while (!request.getPageToken().isEmpty());
        return replayed;
    }

    /** Removes them without a delivery, and returns their number. */
    public long discard() throws InterruptedException {
        var request = DiscardDeadLettersRequest.newBuilder().setTopic(selection.getTopic()).setSubscription(selection.getSubscription());
        if (selection.hasFilter()) request.setFilter(selection.getFilter());
        else request.setAll(true);
        long discarded = 0;
        do {
            var page = Tasks.await(client.call(ConsoleGrpc.getDiscardDeadLettersMethod(), request.build()));
            discarded += page.getDiscarded();
            request.setPageToken(page.getNextPageToken());
        } while (!request.getPageToken().isEmpty());
        return discarded;
    }

    private static String text(String name, String value) {
        if (value.isEmpty()) throw new IllegalArgumentException(name + " is empty, which would select all dead letters");
        return value;
    }

    /** A second condition of a kind would replace the first, so a discard would take letters that the first leaves out. */
    private DeadLetterFilter.Builder filter(String condition, Predicate<DeadLetterFilter> isGiven) {
        if (isGiven.test(selection.getFilter())) {
            throw new IllegalStateException("the selection has " + condition + " already: give each condition once, or list the letters and choose their ids");
        }
        return selection.getFilter().toBuilder();
    }

    private DeadLetters with(DeadLetterFilter.Builder filter) {
        return new DeadLetters(client, selection.toBuilder().setFilter(filter).build());
    }
}
