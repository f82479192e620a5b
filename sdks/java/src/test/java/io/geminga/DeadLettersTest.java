package io.geminga;

import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Instant;
import java.util.List;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;

class DeadLettersTest {
    @Test
    void aConditionJoinsThoseOfOtherKindsAndNeverReplacesItsOwn() {
        List<UnaryOperator<DeadLetters>> conditions = List.of(it -> it.withIds(List.of("0:1")), it -> it.withKey(""), it -> it.withHeader("region", ""),
                it -> it.withReason("late"), it -> it.since(Instant.EPOCH), it -> it.until(Instant.EPOCH));
        var letters = new DeadLetters(null, "public/default/orders", "billing");
        for (var condition : conditions) {
            DeadLetters narrower = condition.apply(letters);
            assertThrows(IllegalStateException.class, () -> condition.apply(narrower));
            letters = narrower;
        }
    }
}
