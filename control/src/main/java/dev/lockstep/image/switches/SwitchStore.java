package dev.lockstep.image.switches;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.file.ByteLocks;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.file.StateDirectories;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.qmp.Json;
import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// Keeps each record in the state directory, where it outlives the image's drive, and in a mark beside the image,
/// where other users and hosts find it. One copy suffices.
///
/// @param directories the state directories that are read; the first is also written
public record SwitchStore(List<Path> directories) {
    /// The store that this process's environment selects.
    public static final SwitchStore HOST = new SwitchStore(StateDirectories.of("switches"));

    /// How long an old drive is awaited.
    public static final Duration TIMEOUT = Duration.ofSeconds(3);

    private static final String MARK = ".switched";
    private static final int RECORD_BYTES_MAX = 1 << 20;

    /// Returns the state directory, which may not exist yet.
    public Path directory() {
        return directories.getFirst();
    }

    /// An image as it is now, and its records. Those of this very file come first, and then the newest.
    record Found(ImagePlace place, List<SwitchRecord> records) {}

    /// Reads an image's records. If the state directory has one, a drive that hangs counts as missing.
    Found find(String given) throws IOException {
        return find(given, "");
    }

    /// Reads an image's records for a server, whose monitor may have moved with the image's directory.
    Found find(String given, String server) throws IOException {
        ImagePlace missing = new ImagePlace(given, given, "");
        List<SwitchRecord> stored = FileCalls.call(() -> read(stateFiles(missing, directories), missing, ""));
        IoCall<Found, IOException> search = () -> {
            ImagePlace place = ImagePlace.of(given);
            return new Found(place, read(files(place), place, server));
        };
        return stored.isEmpty()
                ? FileCalls.call(search)
                : FileCalls.callWithin(TIMEOUT, search).orElse(new Found(missing, stored));
    }

    /// Returns the end of a trail of records. It has no cycle, since the serial numbers must grow.
    Current follow(Current from) throws IOException {
        for (Current at = from; ; ) {
            Current known = at;
            at = find(known.place().given()).records().stream()
                    .filter(next -> next.image().identity().equals(known.place().identity()))
                    .map(SwitchRecord::current)
                    .filter(next -> next.serial() > known.serial())
                    .findFirst()
                    .orElse(null);
            if (at == null) {
                return known;
            } else if (known.options().isEmpty()) {
                at = new Current(at.serial(), at.place(), Options.EMPTY, at.layers(), at.readOnly());
            }
        }
    }

    /// Returns the intact records in the state directories, and then the marks in the directory of an image.
    List<SwitchRecord> list(ImagePlace near) {
        return FileCalls.call(() -> {
            List<SwitchRecord> records = new ArrayList<>();
            Stream<Path> files = Stream.concat(
                    directories.stream().flatMap(it -> entries(it, ".json")),
                    mark(near).stream().flatMap(it -> entries(it.resolveSibling(""), MARK)));
            for (Path file : files.toList()) {
                try {
                    String image = file.toString().replaceFirst("\\" + MARK + "$", "");
                    records.addAll(
                            file.toString().endsWith(MARK)
                                    ? read(List.of(file), ImagePlace.of(image), "")
                                    : List.of(SwitchRecord.of(parse(file))));
                } catch (IOException | IllegalArgumentException _) {
                    // No server follows a damaged record.
                }
            }
            return records.stream().distinct().toList();
        });
    }

    private static Stream<Path> entries(Path directory, String suffix) {
        return Stream.ofNullable(directory.toFile().list((_, name) -> name.endsWith(suffix)))
                .flatMap(Stream::of)
                .filter(name -> !name.endsWith(QuorumMarks.SUFFIX))
                .map(directory::resolve);
    }

    /// Returns a serial number above those of an image's records, even if the clock is wrong.
    public long nextSerial(String given) throws IOException {
        return find(given).records().stream()
                .mapToLong(it -> it.current().serial() + 1)
                .reduce(Instant.now().toEpochMilli(), Math::max);
    }

    private List<SwitchRecord> read(List<Path> files, ImagePlace place, String server) throws IOException {
        List<SwitchRecord> records = new ArrayList<>();
        for (Path file : files.stream().filter(Files::isRegularFile).toList()) {
            try {
                JsonNode json = parse(file);
                SwitchRecord record = SwitchRecord.of(json);
                if (mark(place).contains(file)) {
                    SideFiles.requireTrusted(file, Path.of(place.name()));
                    record = relocate(record, place, isCopy(file, json), server);
                }
                records.add(record);
            } catch (IOException | IllegalArgumentException e) {
                throw new IOException(
                        "cannot tell whether %s is current: cannot use the record %s: %s"
                                .formatted(
                                        place.given(), file, e instanceof IOException io ? FileErrors.reason(io) : e),
                        e);
            }
        }
        records.sort(
                Comparator.comparing((SwitchRecord it) -> !it.image().identity().equals(place.identity()))
                        .thenComparingLong(it -> -it.current().serial()));
        return records;
    }

    static JsonNode parse(Path file) throws IOException {
        try (InputStream in = Files.newInputStream(file)) {
            return Json.parse(new String(in.readNBytes(RECORD_BYTES_MAX), StandardCharsets.UTF_8));
        }
    }

    /// Whether a mark with this content is a copy of the file that a server has written.
    static boolean isCopy(Path mark, JsonNode json) throws IOException {
        return !ImageIdentity.of(mark).equals(json.path("file").asString(""));
    }

    /// Whether an image has been copied together with its mark.
    static boolean hasCopiedMark(ImagePlace image) {
        try {
            return FileCalls.callWithin(TIMEOUT, () -> {
                        List<Path> mark = mark(image);
                        return !mark.isEmpty() && isCopy(mark.getFirst(), parse(mark.getFirst()));
                    })
                    .orElse(false);
        } catch (IOException _) {
            // It has no mark, so its record is in the state directory.
            return false;
        }
    }

    /// Returns a layer of the disk as an image's mark stores it, without adapting its path. It is empty if unknown.
    static String originalLayer(ImagePlace image, int depth) throws IOException {
        IoCall<String, IOException> call = () -> {
            for (Path mark : mark(image).stream().filter(Files::isRegularFile).toList()) {
                List<String> layers = SwitchRecord.of(parse(mark)).current().layers();
                return depth < layers.size() ? layers.get(depth) : "";
            }
            return "";
        };
        return FileCalls.callWithin(TIMEOUT, call).orElse("");
    }

    /// Returns the server's directory that a record's file names, or else this store's.
    private Path serverDirectory(Path file) {
        try {
            String named =
                    Files.isRegularFile(file) ? parse(file).path("directory").asString("") : "";
            return named.isEmpty() ? directory() : Path.of(named);
        } catch (IOException | IllegalArgumentException _) {
            return directory();
        }
    }

    /// Adapts a mark whose directory has been moved or copied. A copy leads only to files that were copied with it.
    ///
    /// A stranger's mark could open any file, so a copy loses its options unless this host has the original.
    private SwitchRecord relocate(SwitchRecord record, ImagePlace place, boolean copied, String server)
            throws IOException {
        Path from = Path.of(record.image().name()).resolveSibling("");
        Path to = Path.of(place.name()).resolveSibling("");
        if (!copied && from.equals(to)) {
            return record;
        }
        Current was = record.current();
        UnaryOperator<Path> move = path ->
                path.startsWith(from) ? to.resolve(from.relativize(path)).normalize() : path;
        UnaryOperator<List<String>> moveAll = all -> all.stream()
                .map(it -> it.replace(" " + from + "/", " " + to + "/"))
                .toList();
        Options options = ImagePlace.storable(was.options(), move);
        ImagePlace now = ImagePlace.of(ImagePlace.locate(options));
        boolean inside = now.name().startsWith(to + "/");
        String identity = copied && inside
                ? now.identity()
                : copied && !from.equals(to) ? "" : was.place().identity();
        now = new ImagePlace(now.given(), now.name(), identity);
        if (copied
                && read(stateFiles(record.image(), directories), place, "").stream()
                        .noneMatch(it -> it.current().options().equals(was.options())
                                && it.current().place().equals(was.place()))) {
            options = Options.EMPTY;
        }
        ImagePlace original = copied ? place : record.image();
        String own = record.start().server();
        boolean hasMovedAlong = server.equals(own.replace(from + "/", to + "/"));
        return new SwitchRecord(
                new ImagePlace(place.given(), place.name(), original.identity()),
                new Start(
                        hasMovedAlong ? server : own,
                        moveAll.apply(record.start().layers())),
                record.overwritten(),
                new Current(was.serial(), now, options, moveAll.apply(was.layers()), was.readOnly()),
                copied && !record.overwritten() ? 0 : record.modified());
    }

    /// Stores a record durably.
    ///
    /// @throws IOException if neither the state directory nor the image's directory accepts it
    public void write(SwitchRecord record) throws IOException {
        List<Path> mark = mark(record.image());
        List<String> failures = new CopyOnWriteArrayList<>();
        boolean stored = FileCalls.call(() -> {
            try {
                createDirectory(directory().toAbsolutePath());
            } catch (IOException e) {
                failures.add(FileErrors.describe(e));
            }
            return write(stateFiles(record.image(), List.of(directory())), record, failures);
        });
        // The only copy is awaited without a limit: if it appeared after a failed switch, it would lead to old data.
        boolean marked = stored
                ? FileCalls.callWithin(TIMEOUT, () -> write(mark, record, failures))
                        .orElse(false)
                : FileCalls.call(() -> write(mark, record, failures));
        if (!stored && !marked) {
            throw new IOException(String.join("; ", failures));
        } else if (!stored || (!marked && !mark.isEmpty())) {
            LoggerFactory.getLogger("lockstep.daemon")
                    .warn(
                            "the switch from {} is recorded only in {} {}",
                            record.image().given(),
                            stored ? directory() : mark.getFirst(),
                            failures);
        }
    }

    private boolean write(List<Path> files, SwitchRecord record, List<String> failures) {
        boolean written = false;
        boolean isOwn = Files.exists(stateFile(directory(), record.image().name()));
        for (Path file : files) {
            try {
                Path server = (record.overwritten() || !isOwn ? serverDirectory(file) : directory()).toAbsolutePath();
                replace(file, record, server);
                written = true;
            } catch (IOException e) {
                failures.add(file + ": " + FileErrors.reason(e));
                break;
            }
        }
        return written;
    }

    /// Writes one copy of a record. A mark gets the owner and mode of the image beside it.
    private static void replace(Path file, SwitchRecord record, Path server) throws IOException {
        AtomicFile.replace(file, temporary -> {
            Files.deleteIfExists(temporary);
            Files.writeString(temporary, record.text(ImageIdentity.of(Files.createFile(temporary)), server.toString()));
            if (file.toString().endsWith(MARK)) {
                SideFiles.copyAccess(Path.of(record.image().name()), temporary);
            }
        });
    }

    /// Whether a state directory has a record of an image.
    public boolean isStored(ImagePlace image) {
        return stateFiles(image, directories).stream().anyMatch(Files::exists);
    }

    private static void createDirectory(Path directory) throws IOException {
        if (!Files.isDirectory(directory)) {
            createDirectory(directory.resolveSibling(""));
            DirectorySync.parentOf(Files.createDirectories(directory));
        }
    }

    /// Deletes an image's records durably, under all names that they have. Returns whether there were any.
    public boolean delete(ImagePlace place) throws IOException {
        return FileCalls.call(() -> {
            List<Path> files = new ArrayList<>(stateFiles(place, directories));
            try {
                read(stateFiles(place, directories), place, "")
                        .forEach(it -> files.addAll(stateFiles(it.image(), directories)));
            } catch (IOException _) {
                // A damaged record is deleted under the present name.
            }
            // The mark is last, as its drive may hang or be read-only.
            files.addAll(mark(place));
            // Without the record, a quorum's marks would make it refuse to start.
            boolean hasDeleted = new QuorumMarks(this, place).delete();
            for (Path file : files) {
                if (Files.isRegularFile(file) && Files.deleteIfExists(file)) {
                    DirectorySync.parentOf(file);
                    hasDeleted = true;
                }
            }
            return hasDeleted;
        });
    }

    /// Fails if [#delete] would leave a copy of an image's record in its server's state directory.
    void requireAllCopies(ImagePlace place) throws IOException {
        for (Path mark : mark(place)) {
            Path server = serverDirectory(mark);
            Path copy = stateFile(server, place.name());
            boolean isOwn =
                    directories.stream().anyMatch(it -> it.toAbsolutePath().equals(server.toAbsolutePath()));
            if (isOwn ? Files.exists(copy) && !Files.isWritable(server) : !Files.notExists(copy)) {
                throw new IOException(
                        "cannot forget %s: its server also has a record. Run the command as the server's user or as root, with LOCKSTEP_STATE_DIR=%s"
                                .formatted(place.given(), server.getParent()));
            }
        }
    }

    /// Notes that an image gets other content. A start command that names it must not take that for its disk.
    public void overwrite(String given) throws IOException {
        Found found = find(given);
        boolean _ = new QuorumMarks(this, found.place()).delete();
        for (SwitchRecord record : found.records().stream().limit(1).toList()) {
            if (!record.isStart()
                    || record.current().place().name().equals(found.place().name())) {
                delete(found.place());
            } else if (!record.overwritten() || record.modified() == 0) {
                // The time shows that the disk existed, so a later start does not take an unmounted one for deleted.
                IoCall<String, IOException> current = () ->
                        ImagePlace.of(follow(record.current()).place().given()).identity();
                boolean isGone = FileCalls.callWithin(TIMEOUT, current)
                        .map(String::isEmpty)
                        .orElse(false);
                long time = isGone ? 0 : Instant.now().toEpochMilli();
                write(new SwitchRecord(record.image(), record.start(), true, record.current(), time));
            }
        }
    }

    /// Stores a record as [#write] does, but keeps what the same server's present one has noted about the old image.
    public void update(SwitchRecord record) throws IOException {
        SwitchRecord known = FileCalls.callWithin(
                        TIMEOUT, () -> find(record.image().given()).records())
                .flatMap(all -> all.stream().findFirst())
                .filter(it -> it.isOf(record.start().server()) && it.image().equals(record.image()))
                .orElse(record);
        write(new SwitchRecord(
                record.image(), record.start(), known.overwritten(), record.current(), known.modified()));
    }

    /// Records the modification time of a file that a server has left and closed, unless its record has one.
    public void noteClosed(String given, String server) throws IOException {
        Found found = find(given);
        File file = new File(found.place().name());
        for (SwitchRecord it : found.records().stream().limit(1).toList()) {
            if (it.isOf(server)
                    && it.modified() == 0
                    && it.image().identity().equals(found.place().identity())
                    && !it.current().place().matches(found.place())
                    && file.isFile()) {
                DirectorySync.withMetadata(file.toPath());
                write(new SwitchRecord(it.image(), it.start(), it.overwritten(), it.current(), file.lastModified()));
            }
        }
    }

    /// Locks a byte of the state directory, which shows that an image is served even if it has no lock of its own.
    public Closeable markServed(ImagePlace current) throws IOException {
        ByteLocks locks = new ByteLocks(directory(), false);
        try {
            boolean _ = locks.tryLock(lockedByte(current));
            return locks;
        } catch (IOException e) {
            locks.close();
            throw e;
        }
    }

    boolean isServed(ImagePlace current) throws IOException {
        for (Path directory : directories.stream().filter(Files::isReadable).toList()) {
            try (ByteLocks locks = new ByteLocks(directory, false)) {
                if (locks.isLockedByOthers(lockedByte(current))) {
                    return true;
                }
            }
        }
        return false;
    }

    private static long lockedByte(ImagePlace image) {
        return UUID.nameUUIDFromBytes(image.name().getBytes(StandardCharsets.UTF_8))
                        .getMostSignificantBits()
                >>> 2;
    }

    private List<Path> files(ImagePlace place) {
        return Stream.concat(mark(place).stream(), stateFiles(place, directories).stream())
                .toList();
    }

    static List<Path> mark(ImagePlace place) {
        boolean isFile = place.name().startsWith("/") && !ImagePlace.isDevice(Path.of(place.name()));
        return isFile ? List.of(Path.of(place.name() + MARK)) : List.of();
    }

    private static List<Path> stateFiles(ImagePlace place, List<Path> directories) {
        String device = ImageIdentity.isOfDevice(place.identity()) ? place.identity() : place.name();
        return directories.stream()
                .filter(Files::isDirectory)
                .flatMap(directory -> Stream.of(place.name(), place.given(), device)
                        .distinct()
                        .map(key -> stateFile(directory, key)))
                .toList();
    }

    private static Path stateFile(Path directory, String key) {
        return directory.resolve(UUID.nameUUIDFromBytes(key.getBytes(StandardCharsets.UTF_8)) + ".json");
    }
}
