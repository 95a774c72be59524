package dev.lockstep.colo.store;

import dev.lockstep.block.Digests;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.store.Relocation.Rule;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.channels.OverlappingFileLockException;
import java.nio.charset.StandardCharsets;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The file that locks a [StateFile], and holds the [DiskMarks] of the disks that its record describes.
///
/// Sizes and modification times are appended, so a crash while they are written leaves the other lines intact. Each
/// write ends with a checksum of the lines since the previous one. Earlier releases ignore checksums and write none,
/// so the last lines may lack one. One thread at a time may use it.
final class LockFile implements AutoCloseable {
    /// The limit on the file: its note, and a 4 KiB path and the marks of each disk.
    private static final int BYTES_MAX = 160 << 10;

    /// The start of the line that replaces the marks of damaged disks.
    private static final String DAMAGED = "damaged ";

    /// Some lines, and the line with their checksum.
    private static final Pattern SECTION = Pattern.compile("\\G(.*?)crc32c [0-9a-f]{8}\n", Pattern.DOTALL);

    private static final String NOTE = """
        This file locks a Lockstep state. The state itself is in the files beside it that end
        in .0 and .1; keep all of them, and keep them with the disk.
        """;

    private static final String FOREIGN =
            "%s is not a Lockstep state file and would be overwritten; name another file with --state";

    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.pair");

    private final Path path;
    private final FileChannel channel;
    private final Supplier<List<Long>> sizes;
    private final Relocation relocation;
    private DiskMarks marks;
    private String text = "";

    /// Why the record does not describe the present disks; empty if it does.
    private Optional<String> damage = Optional.empty();

    private boolean knowsSizes = true;

    /// The names of the disks that have grown while the node was stopped, or are copies that only the peer can confirm.
    /// The lines of that stop stay until the next [#claim].
    private Set<String> grown = Set.of();

    /// Whether the disks had other times than at the stop, and have matched their checksums.
    private boolean isVerified;

    /// Whether [DiskMarks#areRearranged]. The file describes the former disks until the next [#claim].
    private boolean isRearranged;

    /// Whether the last start has found another disk, the disks were rearranged, or an early release has written the
    /// file.
    private boolean followsOtherDisk;

    /// The names of the disks that were other storage at the start than the file shows, and no proven copy.
    private Set<String> foreign = Set.of();

    /// The inputs with which [#claim] last found nothing to write. Each store of a record claims the file.
    private @Nullable Claim unchanged;

    private record Claim(String text, DiskMarks marks, List<Long> sizes) {}

    private LockFile(Path path, FileChannel channel, DiskMarks marks, Supplier<List<Long>> sizes) throws IOException {
        this.path = path;
        relocation = new Relocation(path);
        this.channel = channel;
        this.marks = marks;
        this.sizes = sizes;
    }

    /// Locks and reads the file, which need not exist yet.
    static LockFile open(Path path, DiskMarks marks, Supplier<List<Long>> sizes) throws IOException {
        FileChannel channel;
        try {
            channel = FileChannel.open(
                    SideFiles.createIfMissing(path, marks.mostPrivateFile()),
                    StandardOpenOption.CREATE,
                    StandardOpenOption.READ,
                    StandardOpenOption.WRITE);
        } catch (AccessDeniedException e) {
            throw new IOException(
                    "state file %s cannot be opened: %s; give %s* and their directory to the user %s with chown"
                            .formatted(
                                    path,
                                    FileErrors.reason(e),
                                    ShellWords.quoted(path),
                                    System.getProperty("user.name")),
                    e);
        } catch (IOException e) {
            throw new IOException("state file %s cannot be opened: %s".formatted(path, FileErrors.reason(e)), e);
        }
        try {
            LockFile file = new LockFile(path, channel, marks, sizes);
            file.lock();
            file.readOrReset();
            return file;
        } catch (IOException e) {
            channel.close();
            throw e;
        }
    }

    /// Returns the lines of a file before it is locked; none if it is damaged or cannot be read.
    static List<String> peek(Path path) {
        try {
            String text = Files.isRegularFile(path) && Files.size(path) <= BYTES_MAX ? Files.readString(path) : "";
            return isIntact(text)
                    ? text.lines().map(ImageIdentity::withoutDeviceNumber).toList()
                    : List.of();
        } catch (IOException _) {
            // Opening the file reports the failure.
            return List.of();
        }
    }

    /// Rejects a device or a directory, before anything opens it.
    static void checkType(Path path) throws IOException {
        if (Files.exists(path) && !Files.isRegularFile(path)) {
            throw new IOException(FOREIGN.formatted(path));
        }
    }

    private void lock() throws IOException {
        String taken =
                "state file %s is in use by another process; stop that process, or name another file with --state";
        try {
            if (channel.tryLock() == null) {
                throw new IOException(taken.formatted(path));
            }
        } catch (OverlappingFileLockException e) {
            throw new IOException(taken.formatted(path), e);
        }
    }

    /// A damaged file describes no disk, like a deleted one.
    private void readOrReset() throws IOException {
        try {
            read();
            // A byte that is not UTF-8 changes the length, on which appending relies.
            if (isIntact(text) && text.getBytes(StandardCharsets.UTF_8).length == channel.size()) {
                return;
            }
        } catch (IOException e) {
            if (channel.size() > BYTES_MAX || SlotFiles.newest(path).isEmpty()) {
                throw e;
            }
        }
        LOG.warn("state file {} is damaged or unreadable, and is created again", path);
        channel.truncate(0);
        text = "";
    }

    /// Whether the checksums match. They are void once a start with another disk has removed the [Relocation] line,
    /// because earlier releases do that too.
    private static boolean isIntact(String text) {
        return text.lines().noneMatch(Relocation::isLine)
                || SECTION.matcher(text)
                        .results()
                        .allMatch(it -> it.group().equals(it.group(1) + checksumLine(it.group(1))));
    }

    /// Returns the line with the checksum of the last lines of a text; empty if they have one.
    private static String checksumLine(String text) {
        ByteBuffer bytes = StandardCharsets.UTF_8.encode(SECTION.matcher(text).replaceAll(""));
        return bytes.hasRemaining() ? "crc32c " + HexFormat.of().toHexDigits(Digests.crc32c(bytes)) + "\n" : "";
    }

    private void read() throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate((int) Math.min(BYTES_MAX, channel.size()));
        while (bytes.hasRemaining() && channel.read(bytes, bytes.position()) >= 0) {
            // Reads until the end or the limit.
        }
        text = StandardCharsets.UTF_8.decode(bytes.flip()).toString();
        if (!text.startsWith(NOTE) && !NOTE.startsWith(text)) {
            throw new IOException(FOREIGN.formatted(path));
        }
    }

    /// Compares the disks with the file, and prepares it for writes to the disks.
    ///
    /// @param bitmapBytes see [DiskMarks#normalize]
    DiskIdentity compare(OptionalLong bitmapBytes, Slot newest, Relocation.Content content) throws IOException {
        List<String> lines = marks.normalize(text, bitmapBytes);
        marks.checkSettings(lines);
        foreign = marks.foreignDisks(lines);
        List<OptionalLong> recorded = marks.recordedSizes(lines);
        Optional<String> truncation = marks.findTruncation(lines, recorded, sizes.get());
        if (truncation.isPresent()) {
            markDamaged(truncation.get());
        }
        damage = text.lines()
                .filter(line -> line.startsWith(DAMAGED))
                .map(line -> line.substring(DAMAGED.length()))
                .findFirst();
        if (damage.isPresent()) {
            LOG.warn("the disk of the state file {} is damaged, and needs a full resync: {}", path, damage.get());
            return DiskIdentity.CHANGED;
        }
        boolean rearranged = marks.areRearranged(lines);
        DiskIdentity identity =
                rearranged && newest.needsSameDisks() ? DiskIdentity.CHANGED : marks.compare(lines, sizes.get());
        followsOtherDisk = rearranged || lines.stream().noneMatch(Relocation::isLine);
        if (identity == DiskIdentity.CHANGED) {
            boolean fits = !rearranged && marks.mayBeCopies(recorded, sizes.get());
            Rule rule = relocation.decide(marks, lines, fits, newest.enrolment().isPresent(), content);
            LOG.info("{} has another identity or time than {} records; the rule {} applies", marks, path, rule);
            if (rule != Rule.REPLACED && rule != Rule.UNPROVEN) {
                foreign = Set.of();
                isVerified = rule == Rule.VERIFIED;
                grown = rule == Rule.PARTLY_VERIFIED ? marks.names() : Set.of();
                if (!hasGrown()) {
                    claim();
                }
                return DiskIdentity.SAME;
            }
            // A later start must not take the replacement for a copy.
            rewrite(text.substring(Math.min(NOTE.length(), text.length()))
                    .lines()
                    .filter(line -> !Relocation.isLine(line))
                    .map(line -> line + "\n")
                    .collect(Collectors.joining()));
            LOG.warn(
                    "{} is not the disk that the state file {} describes: it was replaced, or modified while this node was stopped",
                    marks,
                    path);
            damage = Optional.of("%s was replaced or modified".formatted(marks));
            return identity;
        }
        grown = marks.modifiedDisks(lines);
        if (!hasGrown()) {
            forgetModificationTimes();
        }
        isRearranged = rearranged;
        knowsSizes = rearranged || recorded.stream().allMatch(OptionalLong::isPresent);
        if (knowsSizes && !rearranged) {
            recordSizes();
        }
        return identity;
    }

    private void forgetModificationTimes() throws IOException {
        int times = text.indexOf("\n" + DiskMarks.STOPPED);
        if (times >= 0) {
            text = text.substring(0, times + 1);
            channel.truncate(text.getBytes(StandardCharsets.UTF_8).length);
            channel.force(true);
        }
    }

    Optional<String> damage() {
        return damage;
    }

    boolean isForeign(String disk) {
        return foreign.contains(disk);
    }

    boolean isDamaged() {
        return text.startsWith(NOTE + DAMAGED);
    }

    boolean knowsSizes() {
        return knowsSizes;
    }

    boolean hasGrown() {
        return !grown.isEmpty();
    }

    boolean hasGrown(String disk) {
        return grown.contains(disk);
    }

    boolean isRearranged() {
        return isRearranged;
    }

    boolean isVerified() {
        return isVerified;
    }

    boolean followsOtherDisk() {
        return followsOtherDisk;
    }

    DiskMarks marks() {
        return marks;
    }

    void useMarks(DiskMarks next) {
        marks = next;
    }

    /// Makes the file describe the present disks.
    void claim() throws IOException {
        Claim claim = new Claim(text, marks, List.copyOf(sizes.get()));
        if (claim.equals(unchanged) && damage.isEmpty()) {
            return;
        }
        String described = SECTION.matcher(text)
                .replaceAll("$1")
                .lines()
                .filter(line -> !DiskMarks.isSize(line) && !DiskMarks.isSetting(line))
                .map(line -> line + "\n")
                .collect(Collectors.joining());
        if (!described.equals(NOTE + marks.text() + relocation.line())) {
            rewrite(marks.text() + relocation.line() + marks.sizeLines(List.of(), sizes.get()));
        }
        damage = Optional.empty();
        grown = Set.of();
        isRearranged = false;
        knowsSizes = true;
        recordSizes();
        if (text.equals(claim.text())
                && marks.sizeLines(text.lines().toList(), claim.sizes()).isEmpty()) {
            unchanged = claim;
        }
    }

    /// Makes the file describe no disk, unless it is known not to describe the present ones.
    void disown() throws IOException {
        if (damage.isEmpty()) {
            rewrite("");
            damage = Optional.of("%s may differ from its peer's disk in unknown places".formatted(marks));
        }
    }

    /// Makes the file describe no disk, and keeps the reason. Earlier releases take that for a replaced disk.
    void markDamaged(String reason) throws IOException {
        rewrite(DAMAGED + reason.replace('\n', ' ') + "\n");
        damage = Optional.of(reason);
        knowsSizes = true;
    }

    /// Appends the size of each disk that has grown, and its format and window if they are new. After a failure, the
    /// former size still shows most truncations.
    void recordSizes() {
        try {
            if (damage.isEmpty()) {
                List<String> lines = text.lines().toList();
                append(marks.sizeLines(lines, sizes.get()) + marks.settingLines(lines));
            }
        } catch (IOException e) {
            LOG.warn("state file {}: the disks' sizes were not recorded: {}", path, FileErrors.reason(e));
        }
    }

    /// Appends the modification times of the disks, which are closed.
    void recordModificationTimes() {
        try {
            if (damage.isEmpty() && !hasGrown()) {
                append(marks.modificationTimes(text, sizes.get()));
            }
        } catch (IOException e) {
            LOG.debug("state file {}: the disks' modification times were not recorded: {}", path, e.getMessage());
        }
    }

    /// Appends lines and a checksum, which also covers any lines that an earlier release has left without one.
    private void append(String added) throws IOException {
        String lines = added + checksumLine(text + added);
        if (!lines.isEmpty()) {
            write(lines, text.getBytes(StandardCharsets.UTF_8).length);
            channel.force(true);
            text += lines;
        }
    }

    /// Replaces all that follows the note. After a crash in the middle of that, the disks count as changed.
    private void rewrite(String lines) throws IOException {
        String next = NOTE + lines + checksumLine(NOTE + lines);
        if (!text.equals(next)) {
            channel.truncate(write(next, 0));
            channel.force(true);
            text = next;
        }
    }

    /// Returns the number of bytes.
    private int write(String lines, long position) throws IOException {
        ByteBuffer bytes = StandardCharsets.UTF_8.encode(lines);
        while (bytes.hasRemaining()) {
            channel.write(bytes, position + bytes.position());
        }
        return bytes.limit();
    }

    /// Releases the lock.
    @Override
    public void close() throws IOException {
        channel.close();
    }
}
