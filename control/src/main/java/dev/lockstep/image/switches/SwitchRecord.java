package dev.lockstep.image.switches;

import dev.lockstep.block.Digests;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// States that a disk has left an image. `docs/design/switches.md` describes the fields.
public record SwitchRecord(ImagePlace image, Start start, boolean overwritten, Current current, long modified) {
    private static final int VERSION = 1;

    /// The start command of the server that has made the switch.
    ///
    /// @param server the address of its monitor
    /// @param layers the result of [ImagePlace#layers] for its options; empty if it names another image
    public record Start(String server, List<String> layers) {
        /// Stands for a command that is not a server with a monitor.
        public static final Start NONE = new Start("", List.of());
    }

    /// A disk after a switch.
    ///
    /// @param serial grows with each switch of the disk
    /// @param options open the image; empty if the record is not trusted
    /// @param layers the whole chain, in the form of [ImagePlace#layers]
    public record Current(long serial, ImagePlace place, Options options, List<String> layers, boolean readOnly) {
        /// Whether an image is part of this chain.
        public boolean uses(ImagePlace image) {
            return place.name().equals(image.name())
                    || layers.stream()
                            .skip(1)
                            .anyMatch(it -> it.endsWith(" " + image.name()) || it.endsWith(" " + image.given()));
        }

        /// Returns the disk without the overlays above one of its backing images, or null if it has no such image.
        @Nullable
        Current backingImage(ImagePlace image) {
            Options below = options;
            for (int depth = 1; depth < layers.size() - 1; depth++) {
                String[] layer = layers.get(depth).split(" ", 2);
                // Options name a backing image only if its file name and format do not suffice.
                below = below.find("backing") instanceof Options given
                        ? given
                        : layer[1].startsWith("/") ? ImageText.parse(layer[1]).with("driver", layer[0]) : Options.EMPTY;
                if (ImagePlace.of(layer[1]).name().equals(image.name())) {
                    return new Current(serial + 1, image, below, layers.subList(depth, layers.size()), readOnly);
                }
            }
            return null;
        }

        /// Whether the layers that a command names are the top of this chain. A probed format matches any.
        public boolean beginsWith(List<String> named) {
            return named.size() <= layers.size()
                    && IntStream.range(0, named.size())
                            .allMatch(at -> named.get(at).startsWith(" ")
                                    ? layers.get(at).endsWith(named.get(at))
                                    : layers.get(at).equals(named.get(at)));
        }
    }

    /// Whether a server, given by the address of its monitor, has made the switch.
    boolean isOf(String server) {
        return !server.isEmpty() && server.equals(start.server());
    }

    /// Whether the server's start command has named the image. Otherwise the disk has only passed through it.
    boolean isStart() {
        return !start.layers().isEmpty();
    }

    /// Returns the content of the record's file.
    ///
    /// @param file that file's own identity, which a copy of it lacks
    /// @param directory the directory in which the server keeps its copy
    String text(String file, String directory) {
        ObjectNode json =
                Json.object().put("version", VERSION).put("file", file).put("serial", current.serial());
        json.put("server", start.server()).put("overwritten", overwritten).put("read-only", current.readOnly());
        json.put("directory", directory).put("modified", modified);
        put(json.putObject("image"), image, start.layers());
        put(json.putObject("current"), current.place(), current.layers());
        json.set("options", JsonOptions.json(current.options()));
        return json.put("crc32c", checksum(json)) + "\n";
    }

    private static void put(ObjectNode json, ImagePlace place, List<String> layers) {
        json.put("given", place.given()).put("name", place.name()).put("identity", place.identity());
        layers.forEach(json.putArray("layers")::add);
    }

    static SwitchRecord of(JsonNode json) throws IOException {
        if (json.path("version").asInt(0) > VERSION) {
            throw new IOException("a later release of Lockstep has written it");
        } else if (!(json instanceof ObjectNode all)
                || json.path("crc32c").asLong(-1) != checksum(all.without("crc32c"))
                || !json.path("options").isObject()) {
            throw new IOException("it is damaged");
        }
        try {
            JsonNode image = json.path("image");
            JsonNode now = json.path("current");
            Options options = JsonOptions.of(json.path("options"));
            boolean readOnly = json.path("read-only").asBoolean();
            Current current = new Current(json.path("serial").asLong(), place(now), options, layers(now), readOnly);
            Start start = new Start(json.path("server").asString(), layers(image));
            long modified = json.path("modified").asLong();
            return new SwitchRecord(
                    place(image), start, json.path("overwritten").asBoolean(), current, modified);
        } catch (JacksonException e) {
            throw new IOException("it is damaged", e);
        }
    }

    private static ImagePlace place(JsonNode json) {
        return new ImagePlace(
                json.path("given").asString(),
                json.path("name").asString(),
                json.path("identity").asString());
    }

    private static List<String> layers(JsonNode json) {
        return json.path("layers").valueStream().map(JsonNode::asString).toList();
    }

    private static long checksum(JsonNode json) {
        return Integer.toUnsignedLong(Digests.crc32c(StandardCharsets.UTF_8.encode(json.toString())));
    }
}
