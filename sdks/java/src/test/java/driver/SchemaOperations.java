package driver;

import static driver.Answers.base64;
import static driver.Answers.map;

import com.google.gson.JsonElement;
import io.geminga.Message;
import io.geminga.SchemaSource;
import io.geminga.Schemas;

/** The operations on the schema registry. */
final class SchemaOperations {
    private SchemaOperations() {}

    static Object run(Schemas registry, Request request) throws InterruptedException {
        String subject = request.required("subject");
        return switch (request.required("op")) {
            case "frame" -> {
                Schemas.Writer writer = registry.writer(subject, schema(request));
                if (request.get("indexes").isPresent()) writer = writer.withMessage(request.list("indexes").stream().map(JsonElement::getAsInt).toList());
                yield map("schema_id", writer.id(), "value", base64(writer.frame(request.message().value())));
            }
            case "check_schema" -> {
                Schemas.Verdict verdict = registry.check(subject, schema(request));
                yield map("compatible", verdict.compatible(), "problems", verdict.problems().size());
            }
            case "find_schema" -> json(registry.find(subject, schema(request)));
            default -> json(registry.version(subject));
        };
    }

    static Object unframe(Schemas registry, Message message) throws InterruptedException {
        return map("key", registry.keyOf(message).map(SchemaOperations::json).orElse(null), "value", registry.valueOf(message).map(SchemaOperations::json).orElse(null));
    }

    private static SchemaSource schema(Request request) {
        var references = request.list("references").stream().map(JsonElement::getAsJsonArray)
                .map(one -> new SchemaSource.Reference(one.get(0).getAsString(), one.get(1).getAsString(), one.get(2).getAsInt()));
        return new SchemaSource(request.constant("type", SchemaSource.Type.class).orElseThrow(), request.required("text"), references.toList());
    }

    private static Object json(Schemas.Version found) {
        return map("version", found.version(), "schema_id", found.registered().id(), "text", found.registered().schema().text());
    }

    private static Object json(Schemas.Payload payload) {
        return map("schema_id", payload.schema().id(), "indexes", payload.messageIndexes(), "data", base64(payload.data()));
    }
}
