package io.geminga;

import geminga.admin.v1.ConsoleGrpc;
import geminga.admin.v1.ConsoleOuterClass.DiscardDeadLettersRequest;
import geminga.admin.v1.ConsoleOuterClass.ListDeadLettersRequest;
import geminga.admin.v1.ConsoleOuterClass.ReplayDeadLettersRequest;
import java.util.ArrayList;
import java.util.List;

/** The paged calls on the dead letters of a subscription. A null filter selects all. */
record DeadLetters(Client client, String topic, String subscription) {
    /** The largest page that the server gives. */
    private static final int PAGE_LETTERS = 200;

    List<DeadLetter> list(DeadLetterFilter filter, int max) throws InterruptedException {
        Arguments.within("max", max, 1, Integer.MAX_VALUE);
        var request = ListDeadLettersRequest.newBuilder().setTopic(topic).setSubscription(subscription);
        if (filter != null) request.setFilter(filter.wire);
        var all = new ArrayList<DeadLetter>();
        do {
            var page = Tasks.await(client.call(ConsoleGrpc.getListDeadLettersMethod(), request.setPageSize(Math.min(max - all.size(), PAGE_LETTERS)).build()));
            page.getLettersList().forEach(letter -> all.add(DeadLetter.of(letter)));
            request.setPageToken(page.getNextPageToken());
        } while (all.size() < max && !request.getPageToken().isEmpty());
        return List.copyOf(all);
    }

    long replay(DeadLetterFilter filter) throws InterruptedException {
        var request = ReplayDeadLettersRequest.newBuilder().setTopic(topic).setSubscription(subscription);
        if (filter != null) request.setFilter(filter.withSomeCondition());
        long replayed = 0;
        do {
            var page = Tasks.await(client.call(ConsoleGrpc.getReplayDeadLettersMethod(), request.build()));
            replayed += page.getReplayed();
            request.setPageToken(page.getNextPageToken());
        } while (!request.getPageToken().isEmpty());
        return replayed;
    }

    long discard(DeadLetterFilter filter) throws InterruptedException {
        var request = DiscardDeadLettersRequest.newBuilder().setTopic(topic).setSubscription(subscription);
        if (filter != null) request.setFilter(filter.withSomeCondition());
        else request.setAll(true);
        long discarded = 0;
        do {
            var page = Tasks.await(client.call(ConsoleGrpc.getDiscardDeadLettersMethod(), request.build()));
            discarded += page.getDiscarded();
            request.setPageToken(page.getNextPageToken());
        } while (!request.getPageToken().isEmpty());
        return discarded;
    }
}
