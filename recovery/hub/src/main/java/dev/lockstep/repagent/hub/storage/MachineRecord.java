package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.Digests;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The metadata of a machine, stored in `machine.json` and a copy of it.
///
/// @param generation identifies the history of the replicas; an agent with another generation must compare
///     everything
/// @param volumes by volume number
/// @param recovered null unless the machine runs on the hub
/// @param kept the first numbers of the segments of the [KeptPoints]
/// @param unsaved the volumes of a failback's target that may still have the only copy of some writes
public record MachineRecord(
        UUID generation, List<Volume> volumes, @Nullable Recovered recovered, List<Long> kept, List<String> unsaved) {
    private static final String FILE = "machine.json";
    private static final String COPY = FILE + ".copy";
    private static final Logger LOG = LoggerFactory.getLogger(MachineRecord.class);
    private static final int VERSION = 1;

    /// The member with the checksum of all other members. Files of earlier releases do not have it.
    private static final String CHECKSUM = "crc32c";

    /// A disk of the machine.
    public record Volume(String name, long bytes) {
        /// Returns the name of the replica image.
        String image() {
            return name + ".raw";
        }

        /// Returns the name of the image's checksum file.
        String checksums() {
            return image() + ".crc";
        }
    }

    /// The state of a machine that runs on the hub.
    ///
    /// @param segment the first number of the segment that starts at its recovery point
    /// @param before the generation of the source host
    /// @param returning whether a failback has been requested
    /// @param attempt how often the failover has been repeated; it selects the files of the overlays
    public record Recovered(long segment, UUID before, boolean returning, int attempt) {}

    /// Returns what follows a volume's name in the files of its overlay, for a [Recovered#attempt].
    public static String overlaySuffix(int attempt) {
        return attempt == 0 ? ".recovered" : ".recovered" + attempt;
    }

    /// Returns the record of a new machine.
    static MachineRecord fresh() {
        return new MachineRecord(UUID.randomUUID(), List.of(), null, List.of(), List.of());
    }

    /// Whether a directory holds a machine. One that has lost its record is not a new machine.
    public static boolean isIn(Path directory) {
        String[] names = directory.toFile().list((_, name) -> name.equals(FILE) || Segment.Span.parse(name) != null);
        return names != null && names.length > 0;
    }

    /// Reads and validates the record, and passes on the epochs that are stored with it.
    static MachineRecord load(LocalDirectory directory, Consumer<Epoch> epochs) throws IOException {
        try {
            return load(directory.path().resolve(FILE), epochs);
        } catch (IOException e) {
            if (!isValid(directory, COPY)) {
                throw e;
            }
            return load(directory.path().resolve(COPY), epochs);
        }
    }

    private static boolean isValid(LocalDirectory directory, String name) {
        try {
            MachineRecord _ = load(directory.path().resolve(name), _ -> {});
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Writes each file again that is damaged or missing.
    void repair(LocalDirectory directory, List<Epoch> epochs) throws IOException {
        for (String name : List.of(FILE, COPY)) {
            if (!volumes.isEmpty() && !isValid(directory, name)) {
                LOG.atLevel(name.equals(FILE) ? Level.WARN : Level.DEBUG)
                        .log(
                                "{} is damaged or missing, and is written again",
                                directory.path().resolve(name));
                directory.store(name, text(epochs));
            }
        }
    }

    private static MachineRecord load(Path file, Consumer<Epoch> epochs) throws IOException {
        try {
            JsonNode json = Json.parse(Files.readString(file));
            if (json.path("version").asInt() != VERSION) {
                throw new IOException("its version is not " + VERSION);
            }
            JsonNode stored = json instanceof ObjectNode members ? members.remove(CHECKSUM) : null;
            if (stored != null && !stored.asString().equals(checksum(json))) {
                throw new IOException(
                        "it is damaged (checksum mismatch). Restore it; if you edited it, delete its member '%s'"
                                .formatted(CHECKSUM));
            }
            for (JsonNode epoch : json.path("epochs")) {
                List<Long> sizes =
                        epoch.path("sizes").valueStream().map(JsonNode::asLong).toList();
                epochs.accept(new Epoch(
                        epoch.path("segment").asLong(),
                        sizes,
                        epoch.path("shiftMillis").asLong()));
            }
            List<Volume> volumes = new ArrayList<>();
            for (JsonNode volume : json.path("volumes")) {
                volumes.add(new Volume(
                        volume.path("name").asString(), volume.path("bytes").asLong()));
            }
            JsonNode recovered = json.path("recovered");
            return new MachineRecord(
                    UUID.fromString(json.path("generation").asString()),
                    List.copyOf(volumes),
                    recovered.isObject()
                            ? new Recovered(
                                    recovered.path("segment").asLong(),
                                    UUID.fromString(recovered.path("before").asString()),
                                    recovered.path("returning").asBoolean(),
                                    recovered.path("attempt").asInt())
                            : null,
                    json.path("kept").valueStream().map(JsonNode::asLong).toList(),
                    json.path("unsaved").valueStream().map(JsonNode::asString).toList());
        } catch (NoSuchFileException e) {
            throw new IOException("%s is missing. Restore it".formatted(file), e);
        } catch (IOException | IllegalArgumentException | JacksonException e) {
            throw new IOException("cannot read %s: %s".formatted(file, e.getMessage()), e);
        }
    }

    void store(LocalDirectory directory, List<Epoch> epochs) throws IOException {
        // The copy may be missing, but it is never out of date.
        directory.delete(COPY);
        directory.store(FILE, text(epochs));
        try {
            directory.store(COPY, text(epochs));
        } catch (IOException e) {
            LOG.warn("cannot write {} in {}: {}", COPY, directory.path(), e.getMessage());
        }
    }

    private String text(List<Epoch> epochs) {
        ObjectNode json = Json.of(this).put("version", VERSION);
        json.putArray("epochs").addAll(epochs.stream().map(Json::of).toList());
        return Json.text(json.put(CHECKSUM, checksum(json))) + "\n";
    }

    private static String checksum(JsonNode json) {
        return "%08x".formatted(Digests.crc32c(StandardCharsets.UTF_8.encode(json.toString())));
    }

    public MachineRecord with(UUID other) {
        return new MachineRecord(other, volumes, recovered, kept, unsaved);
    }

    public MachineRecord with(List<Volume> others) {
        return new MachineRecord(generation, List.copyOf(others), recovered, kept, unsaved);
    }

    public MachineRecord with(@Nullable Recovered now) {
        return new MachineRecord(generation, volumes, now, kept, unsaved);
    }

    public MachineRecord withKept(List<Long> segments) {
        return new MachineRecord(generation, volumes, recovered, segments, unsaved);
    }

    MachineRecord withUnsaved(List<String> names) {
        return new MachineRecord(generation, volumes, recovered, kept, names);
    }
}
