package dev.lockstep.backup;

import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.core.JacksonException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Instant;
import java.time.ZoneId;
import java.time.format.DateTimeFormatter;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.UUID;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The contents of a repository, as stored in `manifest.json`. Immutable.
///
/// @param repository a random ID that distinguishes this repository's bitmaps and jobs on a server
/// @param backups oldest first
/// @param images by file name; includes backing images of pruned backups until they are merged
/// @hidden
public record Manifest(int version, String repository, List<Backup> backups, Map<String, Image> images) {
    public static final String FILE = "manifest.json";

    /// Version 2 added `pinned`, `history`, `source`, `compressed` and `encrypted`.
    public static final int VERSION = 2;

    /// The names of image files.
    public static final String IMAGE_NAME = "[0-9]{6,9}-[\\w.%+*-]+\\.qcow2";

    private static final ObjectMapper JSON = new ObjectMapper();

    /// A set of disks at one point in time.
    ///
    /// @param time when the backup started, in ISO 8601 and UTC
    /// @param pinned whether `prune` keeps it regardless of the retention options
    public record Backup(int id, String time, boolean pinned, List<Disk> disks) {
        public Backup {
            Instant _ = Instant.parse(time);
            disks = List.copyOf(disks);
        }

        public Instant instant() {
            return Instant.parse(time);
        }

        /// Returns the time in the local time zone, in a form that `--at` accepts.
        public String localTime() {
            return DateTimeFormatter.ISO_OFFSET_DATE_TIME.format(instant().atZone(ZoneId.systemDefault()));
        }

        public Backup withPinned(boolean wanted) {
            return new Backup(id, time, wanted, disks);
        }
    }

    /// A disk in a backup.
    ///
    /// @param bitmaps the dirty bitmaps that record the writes since this backup; a pair has one on each node
    /// @param history the same in all backups of one disk: its first image's name, or in format 1 the disk's name
    /// @param source the disk's identity ; null if the backup was written in format 1
    public record Disk(
            String name,
            long sizeBytes,
            String file,
            List<String> bitmaps,
            String history,
            @Nullable String source) {
        public Disk {
            history = Objects.requireNonNullElse(history, Objects.requireNonNull(name));
            bitmaps = List.copyOf(bitmaps);
        }

        @JsonIgnore
        public boolean isFormat1() {
            return source == null;
        }
    }

    /// A qcow2 file.
    ///
    /// @param backing its backing file, or null for a full image
    /// @param bytes the length of the file
    public record Image(@Nullable String backing, long bytes, String sha256, boolean compressed, boolean encrypted) {
        public Image {
            require(sha256.matches("[0-9a-f]{64}"), "invalid checksum " + sha256);
        }
    }

    public Manifest {
        require(repository.matches("[0-9a-f]{8}"), "invalid repository ID");
        backups = List.copyOf(backups);
        images = new TreeMap<>(images);
        for (Map.Entry<String, Image> image : images.entrySet()) {
            String backing = image.getValue().backing();
            require(image.getKey().matches(IMAGE_NAME), "invalid file name " + image.getKey());
            // A backing file is older and so sorts first, which rules out cycles.
            require(
                    backing == null || (images.containsKey(backing) && backing.compareTo(image.getKey()) < 0),
                    "invalid backing file " + backing);
        }
        for (Backup backup : backups) {
            for (Disk disk : backup.disks()) {
                require(images.containsKey(disk.file()), "no checksum for " + disk.file());
            }
        }
    }

    private static void require(boolean condition, String problem) {
        if (!condition) {
            throw new IllegalArgumentException(problem);
        }
    }

    public static Manifest empty() {
        return new Manifest(VERSION, UUID.randomUUID().toString().substring(0, 8), List.of(), Map.of());
    }

    public static Manifest read(Path file) throws IOException {
        try {
            JsonNode json = JSON.readTree(file.toFile());
            int version = json.path("version").asInt();
            if (version > VERSION) {
                throw new IOException(
                        "cannot read %s: it has version %d, so upgrade Lockstep".formatted(file, version));
            }
            if (version < 1) {
                throw damaged(file, "it has no version");
            }
            return JSON.treeToValue(json, Manifest.class);
        } catch (JacksonException e) {
            throw damaged(
                    file,
                    e.getOriginalMessage()
                            .replaceFirst(".*problem: ", "")
                            .lines()
                            .findFirst()
                            .orElse(""));
        }
    }

    private static IOException damaged(Path file, String problem) {
        return new IOException(
                "%s is damaged (%s). The qcow2 files beside it can still be restored with `lockstep img convert`"
                        .formatted(file, problem));
    }

    public byte[] toBytes() throws IOException {
        return (JSON.writerWithDefaultPrettyPrinter().writeValueAsString(this) + "\n").getBytes(StandardCharsets.UTF_8);
    }

    public static String fileName(int id, String disk) {
        return filePrefix(id) + URLEncoder.encode(disk, StandardCharsets.UTF_8) + ".qcow2";
    }

    public static String filePrefix(int id) {
        return String.format(Locale.ROOT, "%06d-", id);
    }

    public int nextId() {
        return backups.isEmpty() ? 1 : backups.getLast().id() + 1;
    }

    public Image image(String file) {
        return Objects.requireNonNull(images.get(file));
    }

    /// Returns the disks of all backups, oldest first.
    public Stream<Disk> allDisks() {
        return backups.stream().flatMap(backup -> backup.disks().stream());
    }

    /// Returns the newest backup of each history, newest first.
    public List<Disk> heads() {
        Map<String, Disk> heads = new LinkedHashMap<>();
        allDisks().toList().reversed().forEach(disk -> heads.putIfAbsent(disk.history(), disk));
        return List.copyOf(heads.values());
    }

    /// Lists a file and its backing files, from the top down.
    public List<String> chain(String file) {
        List<String> chain = new ArrayList<>();
        for (String layer = file; layer != null; layer = image(layer).backing()) {
            chain.add(layer);
        }
        return chain;
    }

    /// Returns a manifest with these backups and added or replaced images, without the images that no backup needs.
    public Manifest with(List<Backup> listed, Map<String, Image> changed) {
        Map<String, Image> all = new TreeMap<>(images);
        all.putAll(changed);
        Manifest whole = new Manifest(version, repository, listed, all);
        all.keySet()
                .retainAll(whole.allDisks()
                        .flatMap(disk -> whole.chain(disk.file()).stream())
                        .collect(Collectors.toSet()));
        return new Manifest(VERSION, repository, listed, all);
    }
}
