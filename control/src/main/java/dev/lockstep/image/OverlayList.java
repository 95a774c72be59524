package dev.lockstep.image;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.Digests;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.file.ByteLocks;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.file.StateDirectories;
import dev.lockstep.qmp.Json;
import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The stored list of one base's overlays. `docs/design/trust.md` describes the files. Every method may block, and
/// several processes may use a list at once.
///
/// @param base a path, without links if it is a regular file; or a text for other storage
/// @param beside the list beside a regular file, or null
/// @param keys the names of its files in the state directories
record OverlayList(String base, @Nullable Path beside, List<String> keys) {
    static final String SUFFIX = ".overlays";

    private static final int VERSION = 1;
    private static final int BYTES_MAX = 64 << 20;

    /// A moved overlay looks like a deleted one, so this many entries outlive their files.
    private static final int STALE_ENTRIES_MAX = 256;

    private static final Duration LOCK_PAUSE = Duration.ofMillis(5);
    private static final int LOCK_ATTEMPTS = 6000;
    private static final List<Path> DIRECTORIES = StateDirectories.of("overlays");

    /// One overlay.
    ///
    /// @param place its path without links, or its address
    /// @param identity as [ImageIdentity] has it; the address of an image on a server
    /// @param token the digest of its token, or empty
    /// @param base the path that the base had when the entry was written, or empty
    record Entry(String place, String identity, String token, String base, Protects protects) {
        Entry with(Protects value) {
            return new Entry(place, identity, token, base, value);
        }
    }

    /// When an overlay that names its base keeps that from being written. The names are stored.
    enum Protects {
        ALWAYS,
        /// A commit has emptied it.
        WITH_DATA,
        NEVER;

        static Protects of(String name) {
            return Stream.of(values())
                    .filter(it -> it.name().equals(name))
                    .findFirst()
                    .orElse(ALWAYS);
        }
    }

    /// Returns the list of a file's absolute path, or of any other text.
    static OverlayList of(String target) {
        try {
            if (target.startsWith("/") && new File(target).isFile()) {
                String real = Path.of(target).toRealPath().toString();
                return new OverlayList(real, Path.of(real + SUFFIX), List.of(real));
            } else if (target.startsWith("/") && new File(target).exists()) {
                // A device has several names, and its link may lead to another node after a reboot.
                String identity = ImageIdentity.of(Path.of(target).toRealPath());
                return new OverlayList(target, null, List.of(target, identity));
            }
        } catch (IOException _) {
            // It is treated as missing.
        }
        return new OverlayList(target, null, List.of(target));
    }

    static String digest(String text) {
        return HexFormat.of().formatHex(Digests.sha256().digest(text.getBytes(StandardCharsets.UTF_8)));
    }

    private Stream<Path> filesIn(Path directory) {
        return keys.stream().map(key -> directory.resolve(digest(key) + ".json"));
    }

    private List<Path> existingFiles() {
        Stream<Path> stored = DIRECTORIES.stream().filter(Files::isDirectory).flatMap(this::filesIn);
        return Stream.concat(stored, Stream.ofNullable(beside))
                .filter(it -> Files.isRegularFile(it, LinkOption.NOFOLLOW_LINKS))
                .toList();
    }

    /// Returns the entries of all copies, each oldest first.
    List<Entry> entries() {
        return existingFiles().stream().flatMap(it -> entriesIn(it).stream()).toList();
    }

    /// A copy that cannot be used proves nothing, and the next entry goes to another copy.
    private List<Entry> entriesIn(Path file) {
        try {
            return read(file);
        } catch (IOException _) {
            return List.of();
        }
    }

    /// Returns where an overlay may be: at its recorded place, or at the same distance from a base that has moved.
    List<String> placesOf(Entry entry) {
        if (beside == null || !entry.place().startsWith("/") || !entry.base().startsWith("/")) {
            return List.of(entry.place());
        }
        Path relative = Path.of(entry.base()).resolveSibling("").relativize(Path.of(entry.place()));
        return Stream.of(
                        entry.place(),
                        beside.resolveSibling(relative).normalize().toString())
                .distinct()
                .toList();
    }

    private List<Entry> read(Path file) throws IOException {
        if (file.equals(beside)) {
            SideFiles.requireTrusted(file, Path.of(base));
        }
        return parse(file)
                .path("overlays")
                .valueStream()
                .map(it -> new Entry(
                        it.path("place").asString(""),
                        it.path("identity").asString(""),
                        it.path("token").asString(""),
                        it.path("base").asString(""),
                        Protects.of(it.path("protects").asString(""))))
                .filter(it -> !(it.place() + it.base()).contains("\0"))
                .toList();
    }

    /// An empty file is a list that a writer has just created.
    private static JsonNode parse(Path file) throws IOException {
        try (var in = Files.newInputStream(file)) {
            String text = new String(in.readNBytes(BYTES_MAX), StandardCharsets.UTF_8);
            JsonNode json = text.isEmpty() ? Json.object().put("version", VERSION) : Json.parse(text);
            if (json.path("version").asInt(0) != VERSION) {
                throw new IOException("%s is not a list of overlays of this release".formatted(file));
            }
            return json;
        } catch (IllegalArgumentException e) {
            throw new IOException("%s is damaged".formatted(file), e);
        }
    }

    /// Adds an entry durably: beside the base if possible, and otherwise in the state directory. It never releases one.
    void add(Entry entry) throws IOException {
        List<Entry> known = entries();
        if (known.contains(entry) || known.contains(entry.with(Protects.ALWAYS))) {
            return;
        }
        Consumer<List<Entry>> adding = entries -> {
            entries.removeIf(it -> it.with(entry.protects()).equals(entry));
            entries.add(entry);
        };
        // A script for QEMU's tools does not expect further files among its images.
        if (beside != null && !QemuLink.isUsed() && tryUpdate(beside, adding)) {
            return;
        }
        Path system = Path.of(StateDirectories.SYSTEM, "overlays");
        if (DIRECTORIES.contains(system) && Files.isWritable(system.resolveSibling(""))) {
            // A command that root runs by hand must reach the services.
            filesIn(system).forEach(file -> tryUpdate(file, adding));
        }
        for (Path file : filesIn(DIRECTORIES.getFirst()).toList()) {
            update(file, adding);
        }
    }

    /// Changes some entries in every copy that has one of them.
    void change(Set<Entry> changed, Protects protects) throws IOException {
        for (Path file : existingFiles()) {
            if (entriesIn(file).stream().anyMatch(changed::contains)) {
                update(file, all -> all.replaceAll(it -> changed.contains(it) ? it.with(protects) : it));
            }
        }
    }

    private boolean tryUpdate(Path file, Consumer<List<Entry>> change) {
        try {
            update(file, change);
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Replaces a copy while it is locked. The lock counts only if no other writer has replaced the file meanwhile.
    private void update(Path file, Consumer<List<Entry>> change) throws IOException {
        create(file);
        for (int attempt = 0; attempt < LOCK_ATTEMPTS; attempt++) {
            String before = ImageIdentity.of(file);
            try (ByteLocks lock = new ByteLocks(file, true)) {
                if (lock.tryLock(0) && before.equals(ImageIdentity.of(file))) {
                    List<Entry> entries = new ArrayList<>(read(file));
                    change.accept(entries);
                    write(file, pruned(entries));
                    return;
                }
            }
            LockSupport.parkNanos(LOCK_PAUSE.toNanos());
        }
        throw new IOException("another process has locked " + file);
    }

    private void create(Path file) throws IOException {
        Path directory = file.toAbsolutePath().resolveSibling("");
        if (!file.equals(beside) && Files.notExists(file)) {
            if (!Files.isDirectory(directory)) {
                DirectorySync.parentOf(SideFiles.copyOwner(null, Files.createDirectories(directory)));
            }
            deleteOrphans(directory);
        }
        try {
            grantAccess(Files.createFile(file), file);
        } catch (FileAlreadyExistsException e) {
            if (!Files.isRegularFile(file, LinkOption.NOFOLLOW_LINKS)) {
                throw e;
            }
        }
    }

    /// A list has no secrets. Every user may read it, so that it outlasts a `chown` of its base.
    private void grantAccess(Path created, Path file) {
        Path model = file.equals(beside) ? Path.of(base) : file.toAbsolutePath().resolveSibling("");
        AtomicFile.copyAccess(model, created, mode -> (mode & 0020) | 0644);
        boolean _ = created.toFile().setReadable(true, false);
    }

    /// Deletes the lists whose overlays are all gone, if a state directory has many.
    private static void deleteOrphans(Path directory) {
        File[] lists = directory.toFile().listFiles((_, name) -> name.endsWith(".json"));
        if (lists == null || lists.length < STALE_ENTRIES_MAX) {
            return;
        }
        for (File list : lists) {
            try {
                List<JsonNode> entries =
                        parse(list.toPath()).path("overlays").valueStream().toList();
                if (!entries.isEmpty()
                        && entries.stream()
                                .allMatch(it -> isGone(it.path("place").asString("")))) {
                    Files.deleteIfExists(list.toPath());
                }
            } catch (IOException _) {
                // It may belong to a later release.
            }
        }
    }

    private static boolean isGone(String place) {
        return !place.startsWith("/") || !new File(place).exists();
    }

    /// Drops the oldest of the entries whose file is gone, or whose place has a newer entry.
    private List<Entry> pruned(List<Entry> entries) {
        if (entries.size() <= STALE_ENTRIES_MAX) {
            return entries;
        }
        List<Entry> kept = new ArrayList<>();
        Set<String> places = new HashSet<>();
        int stale = 0;
        for (Entry entry : entries.reversed()) {
            boolean isStale =
                    !places.add(entry.place()) || placesOf(entry).stream().allMatch(OverlayList::isGone);
            stale += isStale ? 1 : 0;
            if (!isStale || stale <= STALE_ENTRIES_MAX) {
                kept.add(entry);
            }
        }
        return kept.reversed();
    }

    private void write(Path file, List<Entry> entries) throws IOException {
        ObjectNode json = Json.object().put("version", VERSION);
        ArrayNode overlays = json.putArray("overlays");
        entries.forEach(it -> overlays.addObject()
                .put("place", it.place())
                .put("identity", it.identity())
                .put("token", it.token())
                .put("base", it.base())
                .put("protects", it.protects().name()));
        AtomicFile.replace(file, temporary -> {
            Files.deleteIfExists(temporary);
            Files.writeString(Files.createFile(temporary), json + "\n", LinkOption.NOFOLLOW_LINKS);
            grantAccess(temporary, file);
        });
    }
}
