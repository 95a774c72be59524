package dev.lockstep.it.contract;

import static dev.lockstep.it.contract.Scenario.BLOCK;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.it.contract.Cell.Damage;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.PathMatcher;
import java.nio.file.attribute.FileTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/// Inflicts the damage of a cell on the files of one part. The seed chooses the file and the place.
final class Injury implements AutoCloseable {
    private record Version(long bytes, FileTime modified, Map<Long, byte[]> pages) {
        byte[] page(long offset) {
            return pages.getOrDefault(offset, ZEROES);
        }
    }

    @SuppressWarnings("ArrayRecordComponent") // never compared
    private record Page(Path file, long offset, byte[] content) {}

    private static final byte[] ZEROES = new byte[BLOCK];

    private final Cell cell;
    private final Redundancy disk;
    private final Path host;
    private final List<String> globs;
    private final Random random;
    private Map<Path, Version> older = Map.of();
    private final List<FaultyDrive> faults = new ArrayList<>();
    private String place = "nothing";

    Injury(Cell cell, Redundancy disk, Random random) {
        this.cell = cell;
        this.disk = disk;
        host = disk.host(cell.victim());
        globs = disk.files(cell.part());
        this.random = random;
    }

    /// Remembers the present files as the older version.
    void remember() throws IOException {
        older = cell.has(Damage.DROPPED_WRITE, Damage.OLDER) ? read() : Map.of();
    }

    void inflict() throws IOException {
        place = "nothing new";
        switch (cell.damage()) {
            case GARBAGE -> {
                overwrite(
                        host.resolve(globs.getFirst()),
                        disk.firstChecksum(),
                        BlockDeviceContract.randomBytes(random, 512));
                place = globs.getFirst();
            }
            case ROT, READ_ERROR, SLOW_READ_ERROR, DROPPED_WRITE -> {
                List<Page> pages = candidates();
                if (!pages.isEmpty()) {
                    damage(pages.get(random.nextInt(pages.size())));
                }
            }
            case NO_SPACE -> {
                globs.forEach(glob -> faults.add(new FaultyDrive(FaultyDrive.Kind.FULL, host.resolve(glob), 0)));
                place = globs.toString();
            }
            case DELETED -> delete();
            case OLDER -> restore();
        }
    }

    /// Returns the pages that hold data; for a dropped write, the former content of those that have changed.
    private List<Page> candidates() throws IOException {
        List<Page> pages = new ArrayList<>();
        read().forEach((file, now) -> now.pages.forEach((offset, content) -> {
            Version old = older.get(file);
            byte[] before = Arrays.copyOf(old == null ? ZEROES : old.page(offset), content.length);
            if (!Arrays.equals(before, content) && disk.holds(cell.part(), offset)) {
                pages.add(new Page(file, offset, cell.has(Damage.DROPPED_WRITE) ? before : content));
            }
        }));
        return pages;
    }

    private void damage(Page page) throws IOException {
        long offset = page.offset;
        switch (cell.damage()) {
            case READ_ERROR -> faults.add(new FaultyDrive(FaultyDrive.Kind.BAD_SECTOR, page.file, offset));
            case SLOW_READ_ERROR -> faults.add(new FaultyDrive(FaultyDrive.Kind.SLOW_BAD_SECTOR, page.file, offset));
            case ROT -> {
                int[] used = IntStream.range(0, page.content.length)
                        .filter(at -> page.content[at] != 0 && page.content[at] != '\n' && page.content[at] != ' ')
                        .toArray();
                int at = used.length == 0 ? 0 : used[random.nextInt(used.length)];
                offset += at;
                overwrite(page.file, offset, new byte[] {(byte) (page.content[at] ^ 1 << random.nextInt(8))});
            }
            default -> overwrite(page.file, offset, page.content);
        }
        place = host.relativize(page.file) + " at " + offset;
    }

    /// Deletes one file of the part, or all of them.
    private void delete() throws IOException {
        List<Path> files = files();
        if (files.size() > 1 && random.nextBoolean()) {
            files = List.of(files.get(random.nextInt(files.size())));
        }
        for (Path file : files) {
            Files.deleteIfExists(file);
            place = files.stream().map(host::relativize).toList().toString();
        }
    }

    private void restore() throws IOException {
        for (Path file : files()) {
            if (!older.containsKey(file)) {
                Files.deleteIfExists(file);
            }
        }
        for (Map.Entry<Path, Version> entry : older.entrySet()) {
            Version old = entry.getValue();
            try (RandomAccessFile file = new RandomAccessFile(entry.getKey().toFile(), "rw")) {
                for (long at = 0; at < old.bytes; at += BLOCK) {
                    file.write(old.page(at), 0, (int) Math.min(BLOCK, old.bytes - at));
                }
                file.setLength(old.bytes);
            }
            Files.setLastModifiedTime(entry.getKey(), old.modified);
            place = globs.toString();
        }
    }

    /// Changes a file as a drive does, without a new modification time.
    static void overwrite(Path path, long offset, byte[] content) throws IOException {
        FileTime modified = Files.getLastModifiedTime(path);
        try (RandomAccessFile file = new RandomAccessFile(path.toFile(), "rw")) {
            file.seek(offset);
            file.write(content);
        }
        Files.setLastModifiedTime(path, modified);
    }

    private List<Path> files() throws IOException {
        PathMatcher matcher = host.getFileSystem().getPathMatcher("glob:{" + String.join(",", globs) + "}");
        try (Stream<Path> all = Files.walk(host)) {
            return all.filter(it -> matcher.matches(host.relativize(it)) && Files.isRegularFile(it))
                    .sorted()
                    .toList();
        }
    }

    private Map<Path, Version> read() throws IOException {
        Map<Path, Version> versions = new TreeMap<>();
        for (Path file : files()) {
            byte[] content = Files.readAllBytes(file);
            Map<Long, byte[]> pages = new TreeMap<>();
            for (int at = 0; at < content.length; at += BLOCK) {
                int length = Math.min(BLOCK, content.length - at);
                if (!Arrays.equals(content, at, at + length, ZEROES, 0, length)) {
                    pages.put((long) at, Arrays.copyOfRange(content, at, at + length));
                }
            }
            versions.put(file, new Version(content.length, Files.getLastModifiedTime(file), pages));
        }
        return versions;
    }

    /// Ends a lack of space. A bad sector stays until it is rewritten.
    void freeSpace() {
        if (cell.has(Damage.NO_SPACE)) {
            close();
        }
    }

    @Override
    public void close() {
        faults.forEach(FaultyDrive::close);
        faults.clear();
    }

    @Override
    public String toString() {
        return place;
    }
}
