package io.geminga;

import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Instant;
import java.util.List;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;

class DeadLetterFilterTest {
    @Test
    void aConditionJoinsThoseOfOtherKindsAndNeverReplacesItsOwn() {
        List<UnaryOperator<DeadLetterFilter>> conditions = List.of(it -> it.withIds(List.of("0:1")), it -> it.withKey(""), it -> it.withHeader("region", ""),
                it -> it.withReason("late"), it -> it.since(Instant.EPOCH), it -> it.until(Instant.EPOCH));
        var filter = new DeadLetterFilter();
        for (var condition : conditions) {
            DeadLetterFilter narrower = condition.apply(filter);
            assertThrows(IllegalStateException.class, () -> condition.apply(narrower));
            filter = narrower;
        }
    }
}
