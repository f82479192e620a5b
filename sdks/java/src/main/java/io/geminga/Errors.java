package io.geminga;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import com.google.rpc.RetryInfo;
import io.geminga.GemingaException.Indeterminate;
import io.geminga.GemingaException.NotHeld;
import io.geminga.GemingaException.Refused;
import io.geminga.GemingaException.Unavailable;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.protobuf.StatusProto;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CodingErrorAction;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;

/** Turns gRPC's errors into ours, and decides on retries. */
final class Errors {
    private Errors() {}

    static GemingaException of(Status status, Metadata trailers, String server, boolean wasSent) {
        String text = Objects.requireNonNullElse(status.getDescription(), status.getCode().name());
        try {
            var info = ErrorInfo.getDefaultInstance();
            long pauseMs = 0;
            for (var detail : StatusProto.fromStatusAndTrailers(status, trailers).getDetailsList()) {
                if (detail.is(ErrorInfo.class)) {
                    info = detail.unpack(ErrorInfo.class);
                } else if (detail.is(RetryInfo.class)) {
                    var delay = detail.unpack(RetryInfo.class).getRetryDelay();
                    pauseMs = delay.getSeconds() * 1_000 + delay.getNanos() / 1_000_000;
                }
            }
            if (info.getDomain().equals("geminga.io")) {
                Retry ifNewer = switch (status.getCode()) {
                    case RESOURCE_EXHAUSTED -> Retry.SAFE;
                    case UNAVAILABLE, DEADLINE_EXCEEDED, INTERNAL -> Retry.SAME_SEQUENCE;
                    default -> Retry.NEVER;
                };
                return refusal(info.getReason(), text, ifNewer, info.getMetadataMap(), pauseMs);
            }
        } catch (InvalidProtocolBufferException | IllegalArgumentException damaged) {
            text += " (with unreadable details)";
        }
        text = server + ": " + printable(text);
        for (Throwable cause = status.getCause(); cause != null; cause = cause.getCause()) {
            if (cause instanceof CertificateException) {
                return new Refused(Reason.UNAUTHENTICATED, "the certificate of " + server + " is not trusted; check the CA file and the host name: " + cause);
            }
            if (cause.getCause() == null) text += ": " + printable(cause.toString());
        }
        return switch (status.getCode()) {
            case UNIMPLEMENTED -> tooOld(text);
            case UNAUTHENTICATED -> new Refused(Reason.UNAUTHENTICATED, text);
            case PERMISSION_DENIED -> new Refused(Reason.PERMISSION_DENIED, text);
            case OUT_OF_RANGE -> new Refused(Reason.MESSAGE_TOO_LARGE, text);
            case INVALID_ARGUMENT -> new Refused(Reason.INVALID_REQUEST, text);
            default -> wasSent ? new Indeterminate("no answer from " + text, status.getCause()) : new Unavailable("cannot reach " + text, status.getCause());
        };
    }

    static GemingaException refusal(String name, String text, Retry ifNewer, Map<String, String> details, long pauseMs) {
        Reason reason = Reason.parse(name);
        if (reason == Reason.INVALID_HANDLE) return new NotHeld();
        boolean isNewer = reason == Reason.UNRECOGNIZED;
        return new Refused(reason, printable(isNewer ? name + ": " + text : text), isNewer ? ifNewer : reason.retry, details, Duration.ofMillis(pauseMs));
    }

    /** Returns the error of the latest attempt. One without an answer does not hide the refusal of an earlier one. The previous error may be null. */
    static GemingaException withLastRefusal(GemingaException error, GemingaException previous) {
        Throwable earlier = previous == null || previous instanceof Refused ? previous : previous.getCause();
        if (!(earlier instanceof Refused refusal)) return error;
        if (error instanceof Unavailable) return new Unavailable(refusal.getMessage() + " (after this refusal, no server could be reached)", refusal);
        return error instanceof Indeterminate ? new Indeterminate(refusal.getMessage() + " (after this refusal, an attempt got no answer)", refusal) : error;
    }

    static String detail(GemingaException error, String name) {
        return error instanceof Refused refused ? refused.details().getOrDefault(name, "") : "";
    }

    /** Returns whether the error should pass without anybody's action, unlike a limit that is reached. */
    static boolean isTransient(GemingaException error) {
        return error.retry() == Retry.SAME_SEQUENCE || error instanceof Unavailable || error.is(Reason.BUSY) || error.is(Reason.LAYOUT_CHANGED)
                || (error instanceof Refused refused && refused.reason().isUnavailable);
    }

    /** For a released broker, which does not name its level. */
    static Refused tooOld(String answer) {
        String text = "the Java SDK needs Geminga 0.4.0 or newer at feature level 17: upgrade the cluster, and finalize the upgrade (" + answer + ")";
        return new Refused(Reason.INVALID_REQUEST, text, Retry.NEVER, Map.of("feature_level", "unknown"), Duration.ZERO);
    }

    static boolean isTooOld(GemingaException error) {
        return error.is(Reason.INVALID_REQUEST) && !detail(error, "feature_level").isEmpty();
    }

    /** Returns the value of a metric's {@code error.type}: a refusal's reason, or else the error's kind. */
    static String type(GemingaException error) {
        return switch (error) {
            case GemingaException.Damaged _ -> "damaged";
            case Refused refused -> refused.reason().name();
            case Unavailable _ -> "unavailable";
            case GemingaException.NotSent _ -> "not_sent";
            case Indeterminate _ -> "indeterminate";
            case NotHeld _ -> "not_held";
            case GemingaException.Closed _ -> "closed";
        };
    }

    /** Returns whether another server may do better. */
    static boolean blamesServer(GemingaException error) {
        return error instanceof Unavailable || error instanceof Indeterminate || isTooOld(error) || error.is(Reason.STANDBY)
                || error.is(Reason.SHUTTING_DOWN) || error.is(Reason.METADATA_UNAVAILABLE) || error.is(Reason.NEWER_VERSION);
    }

    /** Returns the pause after so many failures in a row: up to a second, unless the server asks for more. */
    static long pauseMs(int failures, GemingaException last) {
        long most = Math.min(1_000, 25L << Math.min(failures, 6));
        return Math.max(ThreadLocalRandom.current().nextLong(most / 2, most), last instanceof Refused refused ? refused.retryAfter().toMillis() : 0);
    }

    /** Returns the time for one attempt of a repeatable call. It is short at first, to leave a silent server, and grows, to suit a slow one. */
    static long attemptMs(int failures) {
        // A server may hold a send for 10 s before it refuses it, and the second attempt must hear that.
        return failures == 1 ? 12_000 : 4_000L << Math.min(failures, 3);
    }

    /** A server's text goes to terminals and logs. */
    static String printable(String text) {
        return shortened(text, 2_000).replaceAll("\\p{Cc}", " ");
    }

    /** Cuts between characters. */
    static String shortened(String text, int bytesMax) {
        var bytes = ByteBuffer.allocate(bytesMax);
        UTF_8.newEncoder().onMalformedInput(CodingErrorAction.REPLACE).encode(CharBuffer.wrap(text), bytes, true);
        return UTF_8.decode(bytes.flip()).toString();
    }
}
