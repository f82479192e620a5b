package io.geminga;

import java.net.URI;
import java.net.URISyntaxException;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;

/** Checks of the application's arguments. */
final class Arguments {
    private Arguments() {}

    static int within(String name, int value, int least, int most) {
        if (value < least || value > most) throw new IllegalArgumentException(name + " is " + value + ": give " + least + " to " + most);
        return value;
    }

    /** Rounds up, because 0 often means no limit. */
    static long millis(String name, Duration value) {
        if (value.isNegative()) throw new IllegalArgumentException(name + " is " + value + ": it must not be negative");
        return (value.compareTo(Tasks.FOREVER) < 0 ? value.plusNanos(999_999) : Tasks.FOREVER).toMillis();
    }

    static long positiveMillis(String name, Duration value) {
        if (value.isZero()) throw new IllegalArgumentException(name + " is zero: it must be positive");
        return millis(name, value);
    }

    static long epochMillis(String name, Instant value) {
        if (value.isBefore(Instant.EPOCH)) throw new IllegalArgumentException(name + " is " + value + ": give a time from 1970 on");
        return value.toEpochMilli();
    }

    static String topic(String name) {
        return name.contains("/") ? name : "public/default/" + name;
    }

    static String namespace(String name) {
        return name.contains("/") ? name : "public/" + name;
    }

    /** Takes a topic's full name. */
    static String namespaceOf(String topic) {
        return topic.substring(0, topic.lastIndexOf('/'));
    }

    static int segment(int segment) {
        return within("segment", segment, 0, Integer.MAX_VALUE);
    }

    static long notNegative(String name, long value) {
        if (value < 0) throw new IllegalArgumentException(name + " is " + value + ": it must not be negative");
        return value;
    }

    static long millisUpTo(String name, Duration value, Duration most) {
        if (value.compareTo(most) > 0) throw new IllegalArgumentException(name + " is " + value + ": give at most " + most);
        return millis(name, value);
    }

    static URI server(String address) {
        try {
            var uri = new URI(address.contains("://") ? address : "http://" + address);
            // Not getHost(), which knows no names with an underscore.
            String authority = Objects.requireNonNullElse(uri.getAuthority(), "");
            if (uri.toString().matches("https?:.*") && authority.matches("([\\w.-]+|\\[.+])(:\\d{1,5})?")
                    && uri.getPort() < 65_536 && uri.getPath().matches("/?")) {
                return new URI(uri.getScheme() + "://" + authority + (authority.matches(".*:\\d+") ? "" : ":8650"));
            }
        } catch (URISyntaxException wrong) {
            // Its message would repeat a password in the address.
        }
        throw new IllegalArgumentException("a server's address is invalid: write http://HOST:PORT or https://HOST:PORT");
    }
}
