package io.geminga;

import geminga.admin.v1.ConsoleOuterClass;
import java.time.Instant;

/**
 * A dead letter that was neither replayed nor discarded.
 *
 * @param id its segment and offset in the dead-letter topic, for {@link DeadLetterFilter#withIds}
 * @param message its key, value and headers, each cut to 4,096 bytes. A reader of the dead-letter topic gets the whole
 * @param cut some of the message is missing
 * @param origin its segment and offset in its own topic
 * @param attempts the number of its deliveries
 * @param reason the reason of its reject, or the error of its last attempt
 * @param foreign it belongs to another subscription that shares the dead-letter topic, so a replay and a discard leave it alone
 */
public record DeadLetter(String id, Stored message, boolean cut, String origin, int attempts, String reason, boolean foreign) {
    static DeadLetter of(ConsoleOuterClass.DeadLetter letter) {
        var found = letter.getMessage();
        var content = Message.builder().key(found.hasKey() ? found.getKey().toByteArray() : null).value(found.hasValue() ? found.getValue().toByteArray() : null);
        found.getHeadersList().forEach(header -> content.header(header.getName(), header.getValue().toByteArray()));
        if (found.hasEventTimeMs() && found.getEventTimeMs() >= 0) content.eventTime(Instant.ofEpochMilli(found.getEventTimeMs()));
        var message = new Stored(content.build().wire, letter.getSegment(), found.getOffset(), found.getPublishTimeMs(), "");
        return new DeadLetter(letter.getSegment() + ":" + found.getOffset(), message, found.getCut(), letter.getOrigin(), letter.getAttempts(), letter.getReason(),
                letter.getForeign());
    }
}
