package dev.lockstep.backup;

import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonInclude;
import java.io.IOException;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.security.SecureRandom;
import java.time.Instant;
import java.time.ZoneId;
import java.time.format.DateTimeFormatter;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/// The contents of a repository, as stored in `manifest.json`. Immutable.
///
/// @param repository a random ID that distinguishes this repository's bitmaps and jobs on a server
/// @param backups oldest first
/// @param images by file name; includes backing images of pruned backups until they are merged
/// @param revision a random value that differs in each stored manifest
/// @param lastId the highest ID that a backup has had or was about to get
/// @param garbage the images that may exist although they are not listed, and that the next writer deletes
public record Manifest(
        int version,
        String repository,
        List<Backup> backups,
        Map<String, Image> images,
        String revision,
        int lastId,
        List<String> garbage) {
    public static final String FILE = "manifest.json";

    /// Version 2 added `pinned`, `history`, `source`, `compressed` and `encrypted`. Version 3 added `revision`,
    /// `lastId`, `garbage`, `sourceId`, `attachments` and `chunked`. Version 4 added `lost`, and version 5
    /// `sourceEncrypted`. The lowest version that suffices is written, so that earlier releases can share a
    /// repository.
    public static final int VERSION = 5;

    private static final int VERSION_WITH_LOSS = 4;
    private static final int VERSION_WITHOUT_LOSS = 3;

    /// The names of image files.
    public static final String IMAGE_NAME = "[0-9]{6,9}-[\\w.%+*-]+\\.qcow2";

    private static final Predicate<String> IS_IMAGE_NAME =
            Pattern.compile(IMAGE_NAME).asMatchPredicate();
    private static final JsonMapper JSON =
            JsonMapper.builderWithJackson2Defaults().build();

    /// A set of disks at one point in time.
    ///
    /// @param time when the backup started, in ISO 8601 and UTC
    /// @param pinned whether `prune` keeps it regardless of the retention options
    /// @param sourceId identifies the snapshot that was copied; null for the backup of a running disk
    /// @param attachments the image that holds the backup's small files, or null
    public record Backup(
            int id,
            String time,
            boolean pinned,
            List<Disk> disks,
            @Nullable String sourceId,
            @Nullable String attachments) {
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
            return new Backup(id, time, wanted, disks, sourceId, attachments);
        }

        /// Returns this backup with other names for its disks' images.
        Backup withFiles(UnaryOperator<String> newName) {
            List<Disk> renamed = disks.stream()
                    .map(it -> new Disk(
                            it.name(),
                            it.sizeBytes(),
                            newName.apply(it.file()),
                            it.bitmaps(),
                            it.history(),
                            it.source(),
                            it.lost(),
                            it.sourceEncrypted()))
                    .toList();
            return new Backup(id, time, pinned, renamed, sourceId, attachments);
        }

        /// Returns the images of the disks and of the attachments, without their backing files.
        public List<String> files() {
            return Stream.concat(disks.stream().map(Disk::file), Stream.ofNullable(attachments))
                    .toList();
        }
    }

    /// A disk in a backup.
    ///
    /// @param bitmaps the dirty bitmaps that record the writes since this backup; a pair has one on each node
    /// @param history the same in all backups of one disk: its first image's name, or in format 1 the disk's name
    /// @param source the disk's identity; null if the backup was written in format 1
    /// @param lost the ranges that the source could not read, in ascending order. The image has zeroes there
    /// @param sourceEncrypted whether the server encrypted the disk, and the backup is encrypted too
    public record Disk(
            String name,
            long sizeBytes,
            String file,
            List<String> bitmaps,
            String history,
            @Nullable String source,
            @JsonInclude(JsonInclude.Include.NON_EMPTY) List<Range> lost,
            @JsonInclude(JsonInclude.Include.NON_DEFAULT) boolean sourceEncrypted) {
        /// Begins the history of a read-only medium, which is kept only for as long as the disks beside it are.
        public static final String MEDIUM = "medium:";

        public Disk {
            history = Objects.requireNonNullElse(history, Objects.requireNonNull(name));
            bitmaps = List.copyOf(bitmaps);
            lost = List.copyOf(Objects.requireNonNullElse(lost, List.of()));
        }

        /// Returns the ID of the cluster that wrote this backup, or null if none is recorded.
        public @Nullable String cluster() {
            return cluster(history, source);
        }

        static @Nullable String cluster(String history, @Nullable String source) {
            return source != null && source.startsWith(history + "@") ? source.substring(history.length() + 1) : null;
        }

        public long lostBytes() {
            return lost.stream().mapToLong(Range::length).sum();
        }

        @JsonIgnore
        public boolean isFormat1() {
            return source == null;
        }
    }

    /// A range of a disk, in bytes.
    public record Range(long offset, long length) {
        public Range {
            require(offset >= 0 && length > 0 && offset + length > 0, "invalid range");
        }

        public long end() {
            return offset + length;
        }
    }

    /// A qcow2 file.
    ///
    /// @param backing its backing file, or null for a full image
    /// @param bytes the length of the file
    /// @param chunked whether `sha256` is that of the SHA-256s of the file's pieces of 1 MiB, not that of the file
    public record Image(
            @Nullable String backing,
            long bytes,
            String sha256,
            boolean compressed,
            boolean encrypted,
            boolean chunked) {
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
            require(IS_IMAGE_NAME.test(image.getKey()), "invalid file name " + image.getKey());
            // A backing file is older and so sorts first, which rules out cycles.
            require(
                    backing == null || (images.containsKey(backing) && backing.compareTo(image.getKey()) < 0),
                    "invalid backing file " + backing);
        }
        for (Backup backup : backups) {
            for (String file : backup.files()) {
                require(images.containsKey(file), "no checksum for " + file);
            }
            lastId = Math.max(lastId, backup.id());
        }
        revision = Objects.requireNonNullElse(revision, "");
        garbage = List.copyOf(Objects.requireNonNullElse(garbage, List.of()));
        for (String file : garbage) {
            require(IS_IMAGE_NAME.test(file) && !images.containsKey(file), "invalid garbage " + file);
        }
    }

    private static void require(boolean condition, String problem) {
        if (!condition) {
            throw new IllegalArgumentException(problem);
        }
    }

    public static Manifest empty() {
        return new Manifest(VERSION_WITHOUT_LOSS, randomId(8), List.of(), Map.of(), randomId(16), 0, List.of());
    }

    /// Returns an even number of random hexadecimal digits.
    static String randomId(int digits) {
        byte[] bytes = new byte[digits / 2];
        new SecureRandom().nextBytes(bytes);
        return HexFormat.of().formatHex(bytes);
    }

    static Manifest read(byte[] bytes, String file) throws IOException {
        try {
            JsonNode json = JSON.readTree(bytes);
            int version = json.path("version").asInt(0);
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

    private static IOException damaged(String file, String problem) {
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
        return lastId + 1;
    }

    public Image image(String file) {
        return Objects.requireNonNull(images.get(file));
    }

    /// Returns the disks of all backups, oldest first.
    public Stream<Disk> allDisks() {
        return backups.stream().flatMap(backup -> backup.disks().stream());
    }

    /// Returns a view that lists only some of the backups. It must not be stored.
    public Manifest only(Predicate<Backup> wanted) {
        return new Manifest(
                version, repository, backups.stream().filter(wanted).toList(), images, revision, lastId, garbage);
    }

    /// Returns the encrypted images that the key of a new backup must unlock, oldest first. Those of other clusters
    /// do not count once a cluster has backups of its own here, so that they cannot lock it out.
    ///
    /// @param cluster the ID of the cluster that writes the backup, or null
    public List<String> encryptedImages(@Nullable String cluster) {
        boolean established = cluster != null && allDisks().anyMatch(it -> cluster.equals(it.cluster()));
        return only(backup -> !established
                        || backup.disks().stream()
                                .allMatch(it -> it.cluster() == null || Objects.equals(cluster, it.cluster())))
                .backups()
                .stream()
                .flatMap(backup -> backup.files().stream())
                .flatMap(file -> chain(file).stream())
                .filter(file -> image(file).encrypted())
                .distinct()
                .sorted()
                .toList();
    }

    /// Returns the newest backup of each history, newest first.
    public List<Disk> heads() {
        Map<String, Disk> heads = new LinkedHashMap<>();
        allDisks().toList().reversed().forEach(disk -> heads.putIfAbsent(disk.history(), disk));
        return List.copyOf(heads.values());
    }

    /// Returns the newest backup of a history, or null.
    public @Nullable Disk head(String history) {
        return heads().stream()
                .filter(disk -> disk.history().equals(history))
                .findFirst()
                .orElse(null);
    }

    /// Returns the backup that a listed disk belongs to.
    public Backup backupOf(Disk disk) {
        return backups.stream()
                .filter(backup -> backup.disks().contains(disk))
                .findFirst()
                .orElseThrow();
    }

    /// Describes the blocks that a listed disk lacks and where to find them, or returns null if it is complete.
    public @Nullable String loss(Disk disk) {
        return disk.lost().isEmpty() ? null : LostRanges.describe(this, disk);
    }

    /// Lists a file and its backing files, from the top down.
    public List<String> chain(String file) {
        List<String> chain = new ArrayList<>();
        for (String layer = file; layer != null; layer = image(layer).backing()) {
            chain.add(layer);
        }
        return chain;
    }

    /// Returns a manifest with these backups and added or replaced images. Images that no backup needs become garbage.
    public Manifest with(List<Backup> listed, Map<String, Image> changed) {
        Map<String, Image> all = new TreeMap<>(images);
        all.putAll(changed);
        Manifest whole = new Manifest(version, repository, listed, all, revision, lastId, List.of());
        Set<String> needed = listed.stream()
                .flatMap(backup -> backup.files().stream())
                .flatMap(file -> whole.chain(file).stream())
                .collect(Collectors.toSet());
        List<String> unneeded = Stream.concat(garbage.stream(), all.keySet().stream())
                .filter(file -> !needed.contains(file))
                .distinct()
                .toList();
        all.keySet().retainAll(needed);
        return new Manifest(versionFor(listed), repository, listed, all, randomId(16), lastId, unneeded);
    }

    private static int versionFor(List<Backup> backups) {
        List<Disk> disks =
                backups.stream().flatMap(backup -> backup.disks().stream()).toList();
        if (disks.stream().anyMatch(Disk::sourceEncrypted)) {
            return VERSION;
        }
        return disks.stream().allMatch(disk -> disk.lost().isEmpty()) ? VERSION_WITHOUT_LOSS : VERSION_WITH_LOSS;
    }

    Manifest withGarbage(int usedId, List<String> files) {
        return new Manifest(versionFor(backups), repository, backups, images, randomId(16), usedId, files);
    }

    /// Returns the same contents in a new revision.
    Manifest revised() {
        return withGarbage(lastId, garbage);
    }
}
