package io.geminga.spring;

import java.util.concurrent.CancellationException;

/** Calls the SDK from methods that, as is usual in Spring, have no checked exceptions. */
final class Interrupts {
    interface Waiting<T> {
        T call() throws InterruptedException;
    }

    private Interrupts() {}

    /** After an interrupt the thread keeps its flag. */
    static <T> T unchecked(Waiting<T> waiting) {
        try {
            return waiting.call();
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            var error = new CancellationException("the thread was interrupted while it waited for Geminga");
            error.initCause(interrupt);
            throw error;
        }
    }
}
