package io.geminga;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonValue;
import java.util.Set;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.annotation.JsonNaming;
import tools.jackson.databind.json.JsonMapper;

class JsonValueSerdeTest {
    @JsonNaming(PropertyNamingStrategies.KebabCaseStrategy.class)
    record Address(int zipCode) {}

    record Parcel(long netWeight, @JsonProperty("trackingId") String trackingId, @JsonProperty("by") String packedBy, Address sentTo) {}

    record Id(@JsonValue long value) {}

    record Label(Id id, byte copies) {}

    @Test
    void theSchemaHasTheNamesThatTheMapperWrites() throws Exception {
        var mapper = JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE).build();
        ValueSerde<Parcel> serde = JsonValueSerde.of(Parcel.class, mapper);
        var schema = mapper.readTree(serde.definition().schema().text());
        var names = Set.of("net_weight", "trackingId", "by", "sent_to");
        assertEquals(names, Set.copyOf(mapper.readTree(serde.encode(new Parcel(1, "a", "b", new Address(2)))).propertyNames()));
        assertEquals(names, Set.copyOf(schema.get("properties").propertyNames()));
        assertEquals("[\"net_weight\"]", schema.get("required").toString());
        assertEquals("[\"zip-code\"]", schema.at("/properties/sent_to/required").toString());
    }

    @Test
    void theSchemaHasTheTypesThatTheMapperWrites() throws Exception {
        ValueSerde<Label> serde = JsonValueSerde.of(Label.class);
        var mapper = JsonMapper.shared();
        assertEquals(mapper.readTree("{\"id\": 7, \"copies\": 2}"), mapper.readTree(serde.encode(new Label(new Id(7), (byte) 2))));
        var fields = mapper.readTree(serde.definition().schema().text()).get("properties");
        assertEquals("[\"integer\",\"null\"]", fields.at("/id/type").toString());
        assertEquals("\"integer\"", fields.at("/copies/type").toString());
    }
}
