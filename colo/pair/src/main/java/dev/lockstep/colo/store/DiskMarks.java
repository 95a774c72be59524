package dev.lockstep.colo.store;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import dev.lockstep.block.Digests;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.Disks.Disk;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.image.StoredFile;
import dev.lockstep.image.switches.ImagePlace;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HexFormat;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The facts by which a node recognises its disks, as lines of its lock file.
///
/// [ImageIdentity] supplies the facts that identify a file or a block device. Device
/// numbers may change at a reboot, so a comparison takes the lines that [#normalize] returns. When a node
/// stops, it also records each file's modification time, which shows a change of content in place. A disk never
/// shrinks, so one that is smaller than its recorded size is damaged.
public final class DiskMarks {
    /// The start of a line with a modification time and a virtual size. These lines come last.
    static final String STOPPED = "stopped ";

    /// A line with a disk's index in the lock file, its virtual size and its modification time.
    private static final Pattern STOP = Pattern.compile(STOPPED + "(\\d+) (-?\\d{1,18}) (.*)");

    /// A line with a disk's name, if it has one, and its place.
    private static final Pattern PLACE = Pattern.compile("(?:(\\S+): )?disk .*");

    /// The start of a line with a file's inode number.
    private static final String INODE = "file ";

    /// The start of a line with a file's time of birth.
    private static final String MADE = "made ";

    /// The size of a disk that is not open.
    static final long UNKNOWN_SIZE = -1;

    /// A line with a virtual size and the disk's name. The largest size of a disk counts.
    private static final Pattern SIZE = Pattern.compile("size (\\d{1,18}) bytes ?(.*)");

    /// The window of a disk that begins where its file does.
    private static final String NO_WINDOW = "offset=0";

    /// What decides which data a file shows. Each has lines with its word, a value and the disk's name. The last one of
    /// a disk counts.
    private enum Setting {
        FORMAT(
                "format",
                "cannot open %s as %s: this node has used it as %s. Set the format to %3$s; if you have converted the image"),
        WINDOW(
                "window",
                "cannot open %s at %s: this node has used it at %s. Restore that option; if you have moved the data");

        final String word;
        final Pattern line;

        /// The start of the error for another value. Its arguments are the image, that value and the recorded one.
        final String error;

        Setting(String word, String error) {
            this.word = word;
            this.line = Pattern.compile(word + " (\\S+) ?(.*)");
            this.error = error;
        }
    }

    /// The marks of one disk.
    ///
    /// @param prefix the disk's name and a colon, if it has a name
    /// @param place where the disk is
    /// @param window see [DiskMarks#window]
    /// @param proofs which disk it is; empty if nothing identifies it. Each begins with a word for its kind
    /// @param version unknown unless the disk is a regular file
    /// @param changedMillis see [FileVersion#changedMillis]
    /// @param hasBirthTime whether the file system reports a time of birth. Otherwise Java reports the
    ///     modification time in its place
    private record Marks(
            Disk disk,
            String prefix,
            String place,
            String window,
            List<String> proofs,
            FileVersion version,
            long changedMillis,
            boolean hasBirthTime) {
        boolean isFile() {
            return !version.modified().isEmpty();
        }

        /// Returns the proofs as [DiskMarks#normalize] returns those of a lock file.
        List<String> comparableProofs() {
            return proofs.stream().map(ImageIdentity::withoutDeviceNumber).toList();
        }
    }

    /// The virtual size and the modification time of a file when its node stopped.
    private record Stop(long bytes, FileVersion version) {}

    private final List<Marks> disks;

    /// The format in which each disk is open; empty if that is unknown.
    private final List<String> formats;

    private DiskMarks(List<Marks> disks, List<String> formats) {
        this.disks = disks;
        this.formats = formats;
    }

    /// Reads the marks of disks. They should not be open yet, because opening an image may modify it.
    public static DiskMarks read(Disks disks) throws IOException {
        List<Marks> all = new ArrayList<>();
        for (Disk disk : disks.all()) {
            String prefix = disk.name().isEmpty() ? "" : disk.name() + ": ";
            Path file = disk.file();
            List<String> lines = (file == null ? elsewhere(disk) : ImageIdentity.lines(file))
                    .stream().map(prefix::concat).toList();
            // Lock files have the whole name of a disk with filters as its place.
            boolean hasFilters = disk.place().find("file") instanceof Options;
            Path regular = file != null && Files.isRegularFile(file) ? file : null;
            all.add(new Marks(
                    disk,
                    prefix,
                    hasFilters ? prefix + elsewhere(disk).getFirst() : lines.getFirst(),
                    window(disk),
                    lines.subList(1, lines.size()),
                    regular == null ? FileVersion.UNKNOWN : FileVersion.of(regular),
                    regular == null ? 0 : FileVersion.changedMillis(regular),
                    regular != null && ImageIdentity.reportsBirthTime(regular)));
        }
        return new DiskMarks(all, Collections.nCopies(all.size(), ""));
    }

    /// Returns these marks with the format in which each disk is open, or an empty string for it.
    public DiskMarks withFormats(List<String> opened) {
        return new DiskMarks(disks, opened);
    }

    /// Returns the disks. A block device without a format gets the one that a lock file has recorded for that device,
    /// because its header may be a guest's.
    public Disks withRecordedFormats(Path lockFile) {
        List<String> lines = nameSingleDisk(LockFile.peek(lockFile));
        return new Disks(IntStream.range(0, disks.size())
                .mapToObj(index -> {
                    Marks marks = disks.get(index);
                    Disk disk = marks.disk();
                    String format = recorded(Setting.FORMAT, lines, index);
                    boolean isProbed =
                            disk.format() == null && Path.of(disk.image()).equals(disk.file());
                    boolean isKnownDevice = !marks.isFile() && compare(marks, lines) != DiskIdentity.CHANGED;
                    return isProbed && isKnownDevice && !format.isEmpty()
                            ? new Disk(disk.name(), disk.image(), format)
                            : disk;
                })
                .toList());
    }

    /// Returns [Disks#mostPrivateFile].
    @Nullable
    Path mostPrivateFile() {
        return new Disks(disks.stream().map(Marks::disk).toList()).mostPrivateFile();
    }

    /// Returns the lines that identify the disks.
    String text() {
        return disks.stream()
                .flatMap(disk -> Stream.concat(Stream.of(disk.place()), disk.proofs().stream()))
                .map(line -> line + "\n")
                .collect(Collectors.joining());
    }

    /// Returns a line with the present modification time and the virtual size of each regular file in a lock file. It
    /// syncs the files, so that a power failure does not bring an older time back.
    String modificationTimes(String lockFile, List<Long> sizes) throws IOException {
        List<String> recorded = recordedNames(nameSingleDisk(lockFile.lines().toList()));
        StringBuilder lines = new StringBuilder();
        for (int index = 0; index < disks.size(); index++) {
            Path file = disks.get(index).disk().file();
            if (recorded.contains(name(index)) && file != null && Files.isRegularFile(file)) {
                DirectorySync.withMetadata(file);
                lines.append("%s%d %d %s\n"
                        .formatted(
                                STOPPED,
                                recorded.indexOf(name(index)),
                                Math.max(0, sizes.get(index)),
                                FileVersion.of(file).modified()));
            }
        }
        return lines.toString();
    }

    static boolean isSize(String line) {
        return SIZE.matcher(line).matches();
    }

    /// Returns a line for each disk that is larger than a lock file shows.
    String sizeLines(List<String> lockFile, List<Long> sizes) {
        return IntStream.range(0, disks.size())
                .filter(index ->
                        sizes.get(index) > recordedSize(lockFile, index).orElse(UNKNOWN_SIZE))
                .mapToObj(index -> sizeLine(index, sizes.get(index)) + "\n")
                .collect(Collectors.joining());
    }

    private String sizeLine(int index, long bytes) {
        return "size %d bytes %s".formatted(bytes, name(index)).strip();
    }

    static boolean isSetting(String line) {
        return Stream.of(Setting.values()).anyMatch(it -> it.line.matcher(line).matches());
    }

    /// Returns a line for each setting of a disk that a lock file does not show.
    String settingLines(List<String> lockFile) {
        return Stream.of(Setting.values())
                .flatMap(setting -> IntStream.range(0, disks.size())
                        .filter(index -> differs(setting, lockFile, index))
                        .mapToObj(index -> "%s %s %s".formatted(setting.word, present(setting, index), name(index))))
                .map(line -> line.strip() + "\n")
                .collect(Collectors.joining());
    }

    private boolean differs(Setting setting, List<String> lockFile, int index) {
        String present = present(setting, index);
        return !present.isEmpty() && !present.equals(recorded(setting, lockFile, index));
    }

    private String present(Setting setting, int index) {
        return switch (setting) {
            case FORMAT -> formats.get(index);
            case WINDOW -> disks.get(index).window();
        };
    }

    /// Returns where a disk begins in its file, such as `offset=512` or `partition=1`. Commas separate nested windows.
    private static String window(Disk disk) throws IOException {
        List<String> windows = new ArrayList<>();
        for (Option next = disk.tree(); next instanceof Options node; next = node.find("file")) {
            String offset = ImagePlace.text(node, "offset");
            windows.add(
                    offset.isEmpty()
                            ? ImagePlace.window(node).replace(' ', '=')
                            : "offset=" + Numbers.bytes("'offset'", offset));
        }
        windows.removeAll(List.of("", NO_WINDOW));
        return windows.isEmpty() ? NO_WINDOW : String.join(",", windows);
    }

    private String recorded(Setting setting, List<String> lockFile, int index) {
        return values(setting.line, lockFile, index).reduce("", (_, later) -> later);
    }

    /// Returns the values of a disk's lines that match [#SIZE] or a [Setting].
    private Stream<String> values(Pattern kind, List<String> lockFile, int index) {
        return lockFile.stream()
                .map(kind::matcher)
                .filter(line -> line.matches() && line.group(2).equals(name(index)))
                .map(line -> line.group(1));
    }

    /// Rejects an image that is open in another format or at another offset than before. Its file would pass for the
    /// disk, and a resync would overwrite data that is not part of the disk.
    void checkSettings(List<String> lockFile) throws IOException {
        for (Setting setting : Setting.values()) {
            for (int index = 0; index < disks.size(); index++) {
                String recorded = recorded(setting, lockFile, index);
                if (!recorded.isEmpty()
                        && differs(setting, lockFile, index)
                        && stillApplies(setting, lockFile, index)) {
                    String image = disks.get(index).disk().image();
                    throw new IOException(
                            setting.error.formatted(image, present(setting, index), recorded)
                                    + ", delete this node's state files while its peer is the primary, start it, and run `lockstep colo resync --force` on the peer");
                }
            }
        }
    }

    /// Whether a recorded setting is that of the present file. A modified image may have been converted in place,
    /// whereas a write outside a window modifies the file too.
    private boolean stillApplies(Setting setting, List<String> lockFile, int index) {
        if (setting == Setting.FORMAT && wasModified(index, lockFile, UNKNOWN_SIZE)) {
            return false;
        }
        return compare(disks.get(index), lockFile) != DiskIdentity.CHANGED || hasTimeOfStop(index, lockFile);
    }

    private String name(int index) {
        return disks.get(index).disk().name();
    }

    private OptionalLong recordedSize(List<String> lockFile, int index) {
        return values(SIZE, lockFile, index).mapToLong(Long::parseLong).max();
    }

    /// Returns what a lock file has recorded for a disk at a stop; empty after a crash, and unless it is a file.
    private Optional<Stop> stop(List<String> lockFile, int index) {
        int position = recordedNames(lockFile).indexOf(name(index));
        return lockFile.stream()
                .map(STOP::matcher)
                .filter(line -> line.matches() && line.group(1).equals(Integer.toString(position)))
                .map(line -> new Stop(Long.parseLong(line.group(2)), new FileVersion("", line.group(3))))
                .findFirst();
    }

    /// Returns the lines of a lock file in the form that the comparisons take: without device numbers, and with the
    /// facts that early releases have not recorded. The file itself is rewritten only when a record is stored.
    ///
    /// @param bitmapBytes the size of the only disk according to its write-intent bitmap
    List<String> normalize(String lockFile, OptionalLong bitmapBytes) {
        List<String> lines = new ArrayList<>(nameSingleDisk(
                lockFile.lines().map(ImageIdentity::withoutDeviceNumber).toList()));
        disks.stream().filter(Marks::isFile).forEach(disk -> addBirthTime(disk, lines));
        if (disks.size() == 1 && recordedSize(lines, 0).isEmpty()) {
            // Early releases have recorded the size only at a clean stop, and in the bitmap.
            LongStream atStop = stop(lines, 0).stream().mapToLong(Stop::bytes);
            LongStream.concat(atStop, bitmapBytes.stream()).max().ifPresent(bytes -> lines.add(sizeLine(0, bytes)));
        }
        return lines;
    }

    /// Returns the names of a lock file's disks, in their order.
    private static List<String> recordedNames(List<String> lockFile) {
        return lockFile.stream()
                .map(PLACE::matcher)
                .filter(Matcher::matches)
                .map(line -> Objects.requireNonNullElse(line.group(1), ""))
                .distinct()
                .toList();
    }

    /// Gives a lock file's unnamed disk the name of the first disk, which needs one when a second disk is added.
    private List<String> nameSingleDisk(List<String> lockFile) {
        return recordedNames(lockFile).contains("")
                ? lockFile.stream().map(this::withFirstName).toList()
                : lockFile;
    }

    private String withFirstName(String line) {
        if (isSize(line) || isSetting(line)) {
            return (line + " " + name(0)).strip();
        }
        return line.startsWith(STOPPED) || Relocation.isLine(line)
                ? line
                : disks.getFirst().prefix() + line;
    }

    /// Converts the lines of release 0.1.0, which has described a file by its place and its inode number alone.
    private static void addBirthTime(Marks file, List<String> lines) {
        List<String> proofs = file.comparableProofs();
        Optional<String> inode = lines.stream()
                .filter(it -> it.startsWith(file.prefix() + INODE))
                .findFirst();
        if (inode.isEmpty() || lines.stream().anyMatch(it -> it.startsWith(file.prefix() + MADE))) {
            return;
        }
        int position = lines.indexOf(inode.get());
        if (proofs.contains(inode.get())) {
            lines.remove(position);
            lines.addAll(position, proofs);
        } else if (!lines.contains(file.place())) {
            // The file was copied together with its state file. It is in its place, and nothing proves which it is.
            lines.set(position, file.place());
        }
    }

    /// Returns the size that each disk has had.
    List<OptionalLong> recordedSizes(List<String> lockFile) {
        return IntStream.range(0, disks.size())
                .mapToObj(index -> recordedSize(lockFile, index))
                .toList();
    }

    /// Returns the damage if a disk that a lock file describes is smaller than it was.
    Optional<String> findTruncation(List<String> lockFile, List<OptionalLong> recorded, List<Long> sizes) {
        return IntStream.range(0, disks.size())
                .filter(index -> sizes.get(index) != UNKNOWN_SIZE
                        && sizes.get(index) < recorded.get(index).orElse(0)
                        && compare(disks.get(index), lockFile) != DiskIdentity.CHANGED)
                .mapToObj(index -> "%s has been truncated from %d to %d bytes"
                        .formatted(
                                disks.get(index).disk().image(),
                                recorded.get(index).orElseThrow(),
                                sizes.get(index)))
                .findFirst();
    }

    /// Whether each disk has at least its recorded size.
    boolean mayBeCopies(List<OptionalLong> recorded, List<Long> sizes) {
        return IntStream.range(0, disks.size())
                .allMatch(index -> sizes.get(index) >= recorded.get(index).orElse(Long.MAX_VALUE));
    }

    /// Whether a disk is neither a file nor the block device that a lock file describes.
    boolean hasOtherDevice(List<String> lockFile) {
        return disks.stream().anyMatch(disk -> !disk.isFile() && compare(disk, lockFile) != DiskIdentity.SAME);
    }

    /// Whether each file has the modification time that a lock file has recorded at a stop.
    boolean haveTimesOfStop(List<String> lockFile) {
        return IntStream.range(0, disks.size())
                .allMatch(index -> !disks.get(index).isFile() || hasTimeOfStop(index, lockFile));
    }

    private boolean hasTimeOfStop(int index, List<String> lockFile) {
        return stop(lockFile, index).stream()
                .map(Stop::version)
                // Some tools, such as tar, keep only the seconds.
                .flatMap(it -> Stream.of(it, new FileVersion("", it.modified().replaceFirst("\\.\\d+", ""))))
                .anyMatch(disks.get(index).version()::hasTimeOf);
    }

    /// Whether each file was created after an instant, and has an earlier modification time, as after `cp -a`.
    boolean wereCopiedAfter(long epochMillis) throws IOException {
        for (Marks disk : disks) {
            Path file = disk.disk().file();
            if (file != null && disk.isFile()) {
                long created = ((FileTime) Files.getAttribute(file, "creationTime")).toMillis();
                if (created < epochMillis || disk.version().modified(MILLISECONDS) >= created) {
                    return false;
                }
            }
        }
        return true;
    }

    /// Compares the disks with the lines of a lock file. A disk with a new name has been added and does not count,
    /// unless no recorded disk remains.
    ///
    /// @param sizes the virtual size of each disk. A disk that has grown may have been modified
    DiskIdentity compare(List<String> lockFile, List<Long> sizes) {
        List<String> recorded = recordedNames(lockFile);
        return IntStream.range(0, disks.size())
                .filter(index -> recorded.contains(name(index)))
                .mapToObj(index -> wasModified(index, lockFile, sizes.get(index))
                        ? DiskIdentity.CHANGED
                        : compare(disks.get(index), lockFile))
                .max(Comparator.naturalOrder())
                .orElse(DiskIdentity.CHANGED);
    }

    /// Whether a disk has another position than in a lock file, or none there. The write-intent bitmap, the checksums
    /// and the checkpoint buffers depend on the positions.
    boolean areRearranged(List<String> lockFile) {
        List<String> recorded = recordedNames(lockFile);
        return IntStream.range(0, disks.size()).anyMatch(index -> recorded.indexOf(name(index)) != index);
    }

    /// Returns the names of the disks whose storage a lock file does not show. A modified disk is not foreign.
    Set<String> foreignDisks(List<String> lockFile) {
        return disks.stream()
                .filter(disk -> compare(disk, lockFile) == DiskIdentity.CHANGED)
                .map(disk -> disk.disk().name())
                .collect(Collectors.toSet());
    }

    /// Returns a digest of what identifies the storage of each disk, in the order of the disks.
    List<String> digests() {
        return disks.stream().map(DiskMarks::digest).toList();
    }

    /// Whether the storage of a disk is among earlier [#digests], under any name.
    boolean isAmong(Disk disk, List<String> digests) {
        return disks.stream().anyMatch(it -> it.disk().name().equals(disk.name()) && digests.contains(digest(it)));
    }

    private static String digest(Marks disk) {
        List<String> lines = disk.proofs().isEmpty() ? List.of(disk.place()) : disk.proofs();
        String facts = lines.stream()
                .map(line -> line.substring(disk.prefix().length()))
                .map(ImageIdentity::withoutDeviceNumber)
                .filter(fact -> disk.hasBirthTime() || !fact.startsWith(MADE))
                .collect(Collectors.joining("\n"));
        return HexFormat.of().toHexDigits(Digests.crc32c(StandardCharsets.UTF_8.encode(facts)));
    }

    /// Returns the names of the disks that have been modified since their node was stopped, or have only grown.
    Set<String> modifiedDisks(List<String> lockFile) {
        return IntStream.range(0, disks.size())
                .filter(index -> wasModified(index, lockFile, UNKNOWN_SIZE))
                .mapToObj(this::name)
                .collect(Collectors.toSet());
    }

    Set<String> names() {
        return disks.stream().map(it -> it.disk().name()).collect(Collectors.toSet());
    }

    private static DiskIdentity compare(Marks disk, List<String> stored) {
        List<String> proofs = disk.comparableProofs();
        List<String> kinds = proofs.stream()
                .map(proof ->
                        proof.substring(0, proof.indexOf(' ', disk.prefix().length()) + 1))
                .filter(kind -> !kind.equals(disk.prefix() + MADE) || disk.hasBirthTime())
                .toList();
        DiskIdentity byPlace = stored.contains(disk.place()) ? DiskIdentity.UNKNOWN : DiskIdentity.CHANGED;
        return switch (version(stored, kinds).compare(version(proofs, kinds))) {
            // A copied partition table repeats a UUID, and a new file may take the inode number of a deleted one.
            case SAME, TOUCHED ->
                kinds.contains(disk.prefix() + ImageIdentity.PARTITION)
                        ? DiskIdentity.UNKNOWN
                        : disk.isFile() && !stored.containsAll(proofs) ? byPlace : DiskIdentity.SAME;
            case COPIED, OTHER -> DiskIdentity.CHANGED;
            case UNKNOWN -> byPlace;
        };
    }

    /// Returns a version whose identity consists of the last line of each kind.
    private static FileVersion version(List<String> lines, List<String> kinds) {
        Stream<String> identity = kinds.stream()
                .map(kind -> lines.stream().filter(it -> it.startsWith(kind)).reduce("", (_, later) -> later));
        return new FileVersion(identity.collect(Collectors.joining()), "");
    }

    /// Whether a file has another time than at the stop, unless it has grown to `size`.
    private boolean wasModified(int index, List<String> stored, long size) {
        return stop(stored, index)
                .filter(it -> !it.version().hasTimeOf(disks.get(index).version()) && it.bytes() >= size)
                .isPresent();
    }

    @Override
    public String toString() {
        return disks.stream().map(marks -> marks.disk().image()).collect(Collectors.joining(", "));
    }

    private static List<String> elsewhere(Disk disk) throws IOException {
        if (!StoredFile.is(disk.place())) {
            return List.of("disk " + disk.image());
        }
        return StoredFile.marks(disk.place()).stream().map("disk "::concat).toList();
    }

    /// Whether a file has a modification time before the last sign of a crashed node, although it has changed since.
    public boolean hasBackdatedFile(long ranMillis) {
        return disks.stream()
                .anyMatch(disk -> disk.version().modified(MILLISECONDS) < ranMillis - FileVersion.CHECKSUM_MARGIN_MILLIS
                        && disk.changedMillis() > ranMillis + FileVersion.CHECKSUM_MARGIN_MILLIS);
    }

    /// Returns when one of the regular files was last modified before the marks were read; 0 if there is none.
    long modifiedMillis() {
        return disks.stream()
                .mapToLong(disk -> disk.version().modified(MILLISECONDS))
                .max()
                .orElse(0);
    }
}
