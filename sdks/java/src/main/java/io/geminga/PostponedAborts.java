package io.geminga;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;

/** The transactions that a handler has closed without a commit. Their aborts wait for the handler's error, which {@code close} cannot see. */
final class PostponedAborts {
    private static final ThreadLocal<PostponedAborts> OF_THREAD = new ThreadLocal<>();

    private final WorkStream stream;
    private final List<Transaction> closed = new ArrayList<>();

    private PostponedAborts(WorkStream stream) {
        this.stream = stream;
    }

    /** Marks this thread as a handler of the stream. */
    static PostponedAborts install(WorkStream stream) {
        var aborts = new PostponedAborts(stream);
        OF_THREAD.set(aborts);
        return aborts;
    }

    /** Returns false, and does nothing, unless this thread is a handler of one of the origins. */
    static boolean add(Transaction transaction, Set<Origin> origins) {
        PostponedAborts aborts = OF_THREAD.get();
        return aborts != null && origins.contains(aborts.stream) && aborts.closed.add(transaction);
    }

    /** For a handler that goes on without an error. */
    static void runOfThisThread() {
        PostponedAborts aborts = OF_THREAD.get();
        if (aborts != null) aborts.run(Transaction.CLOSED);
    }

    void run(String reason) {
        for (int i = 0; i < closed.size(); i++) closed.get(i).abort(reason);
        closed.clear();
    }
}
