package dev.lockstep.cli.info;

import dev.lockstep.cli.common.PrettyJson;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteExport;
import dev.lockstep.nbd.client.RemoteServer;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JsonGenerator;

/// Prints the result of `lockstep info` in nbdinfo's format. Scripts depend on the lines, their order and the keys.
///
/// @param json whether to print one JSON value instead of text
/// @param places whether to print URIs, which are useless for a server that exits with this command
record InfoPrinter(boolean json, boolean places) {
    /// Prints all information about a server and the given exports.
    String exports(RemoteServer server, List<ExportFacts> exports) {
        return json ? exportsJson(server, exports) : exportsText(server, exports);
    }

    private String exportsText(RemoteServer server, List<ExportFacts> exports) {
        StringBuilder text = new StringBuilder();
        text.append("protocol: %s %s TLS, using %s packets\n"
                .formatted(
                        server.protocol(),
                        server.isEncrypted() ? "with" : "without",
                        server.headers().name().toLowerCase(Locale.ROOT)));
        for (ExportFacts facts : exports) {
            text.append("export=\"%s\":\n".formatted(facts.name()));
            line(text, "description", facts.description());
            RemoteExport export = facts.export();
            if (export != null) {
                line(text, "export-size", withHuman(export.size()));
            }
            line(text, "content", facts.content());
            line(text, "uri", places ? facts.uri().format() : null);
            if (!facts.contexts().isEmpty()) {
                text.append("\tcontexts:\n");
                facts.contexts()
                        .forEach(name -> text.append("\t\t").append(name).append('\n'));
            }
            facts.properties()
                    .forEach((name, value) ->
                            line(text, name, value instanceof Long bytes ? withHuman(bytes) : value.toString()));
        }
        return text.toString();
    }

    private static void line(StringBuilder text, String name, @Nullable String value) {
        if (value != null && !value.isEmpty()) {
            text.append('\t').append(name).append(": ").append(value).append('\n');
        }
    }

    private String exportsJson(RemoteServer server, List<ExportFacts> exports) {
        HeaderStyle headers = server.headers();
        return generated(generator -> {
            generator.writeStartObject();
            generator.writeStringProperty("protocol", server.protocol());
            generator.writeBooleanProperty("TLS", server.isEncrypted());
            generator.writeBooleanProperty("structured", headers != HeaderStyle.SIMPLE);
            generator.writeBooleanProperty("extended", headers == HeaderStyle.EXTENDED);
            generator.writeArrayPropertyStart("exports");
            for (ExportFacts facts : exports) {
                export(generator, facts);
            }
            generator.writeEndArray();
            generator.writeEndObject();
        });
    }

    private void export(JsonGenerator generator, ExportFacts facts) {
        generator.writeStartObject();
        generator.writeStringProperty("export-name", facts.name());
        if (!facts.description().isEmpty()) {
            generator.writeStringProperty("description", facts.description());
        }
        if (facts.content() != null) {
            generator.writeStringProperty("content", facts.content());
        }
        if (places) {
            generator.writeStringProperty("uri", facts.uri().format());
        }
        if (!facts.contexts().isEmpty()) {
            generator.writeArrayPropertyStart("contexts");
            for (String name : facts.contexts()) {
                generator.writeString(name);
            }
            generator.writeEndArray();
        }
        for (Map.Entry<String, Object> property : facts.properties().entrySet()) {
            if (property.getValue() instanceof Long bytes) {
                generator.writeNumberProperty(property.getKey(), bytes);
            } else {
                generator.writeBooleanProperty(property.getKey(), (Boolean) property.getValue());
            }
        }
        RemoteExport export = facts.export();
        if (export != null) {
            generator.writeNumberProperty("export-size", export.size());
            generator.writeStringProperty("export-size-str", human(export.size()));
        }
        generator.writeEndObject();
    }

    /// A URI alone.
    String uri(NbdUri uri) {
        return json ? generated(generator -> generator.writeString(uri.format())) : uri.format() + "\n";
    }

    private static String withHuman(long bytes) {
        String human = human(bytes);
        return human.equals(Long.toString(bytes)) ? human : bytes + " (" + human + ")";
    }

    /// Formats a size in the largest unit that divides it: 10M, 2075312K, 1000.
    private static String human(long bytes) {
        long value = bytes;
        int unit = 0;
        while (value != 0 && value % 1024 == 0) {
            value /= 1024;
            unit++;
        }
        return unit == 0 ? Long.toString(value) : value + "KMGTPE".substring(unit - 1, unit);
    }

    /// The layout is nbdinfo's, because scripts search it line by line.
    private static String generated(Consumer<JsonGenerator> content) {
        return PrettyJson.of("  ", content);
    }
}
