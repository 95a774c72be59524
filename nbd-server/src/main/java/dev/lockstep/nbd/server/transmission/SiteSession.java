package dev.lockstep.nbd.server.transmission;

import static dev.lockstep.nbd.SiteCommand.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.ChecksumArea;
import dev.lockstep.block.quorum.state.StateLayout;
import dev.lockstep.nbd.SiteCommand;
import io.netty.channel.Channel;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Executes the [SiteCommand]s of one connection, on their requests' threads. Thread-safe.
final class SiteSession {
    private static final int OPEN_FILES_MAX = 8;
    private static final long POLL_NANOS = 20_000_000;

    /// Matches the directory of an absolute path in a message.
    private static final String DIRECTORY = "(?<![^\\s'(])/([^:]*/)?";

    /// The sessions of all servers in this process that have claimed an image, until their files are closed.
    private static final Set<SiteSession> WRITERS = ConcurrentHashMap.newKeySet();

    /// Guards `isFenced` of all sessions, so that two writers never wait for each other.
    private static final ReentrantLock FENCING = new ReentrantLock();

    /// @param image the handle of the image
    /// @param token equal for the connections of one writer
    private record Claim(String image, long token) {
        /// Returns the part of the token that a writer keeps when it connects again.
        long writer() {
            return token >>> Integer.SIZE;
        }
    }

    /// @param site where the file lies
    private record OpenFile(ImageSite site, Gate gate, long size, boolean writes) {}

    private final Supplier<@Nullable ImageSite> sites;
    private final Channel channel;
    private final Map<Integer, OpenFile> files = new ConcurrentHashMap<>();

    /// Admits one command at a time that uses the site itself, which may take a platform thread. Guards `lastNumber`.
    private final Semaphore turn = new Semaphore(1);

    /// Has a permit once the connection's requests have ended and its files are closed.
    private final Semaphore ended = new Semaphore(0);

    private volatile Claim claim = new Claim("", 0);
    /// The [System#nanoTime] of the last command.
    private volatile long heardNanos;

    private boolean isFenced;
    private int lastNumber;

    /// Confined to the event loop.
    private boolean isEnding;

    /// @param sites returns the site of the image that is exported at present, or null
    SiteSession(Supplier<@Nullable ImageSite> sites, Channel channel) {
        this.sites = sites;
        this.channel = channel;
    }

    /// Executes a request that [RequestRules] has accepted. An error names no directory of this host.
    ///
    /// @param bytes the payload, or the space for the reply
    void execute(SiteCommand command, long offset, ByteBuffer bytes, Set<WriteFlag> flags) throws BlockException {
        heardNanos = System.nanoTime();
        int number = (int) (offset >>> Integer.SIZE);
        long at = Integer.toUnsignedLong((int) offset);
        try {
            switch (command) {
                case READ -> file(number, at + bytes.remaining()).read(at, bytes);
                case WRITE -> file(number, at + bytes.remaining()).write(at, bytes, flags);
                case READ_CHECKSUMS -> checksums(number).read(at * SECTOR_BYTES, bytes);
                case WRITE_CHECKSUMS -> checksums(number).write(at * SECTOR_BYTES, bytes, flags);
                case ZERO_CHECKSUMS -> checksums(number).zero(at * SECTOR_BYTES, bytes.getLong(), WriteFlag.UNMAP);
                case FLUSH -> file(number, 0).flush();
                case CLOSE -> close(number);
                default -> executeInTurn(command, offset, bytes);
            }
        } catch (IOException e) {
            Kind kind = e instanceof BlockException block
                    ? block.kind()
                    : FileErrors.isLackOfSpace(e) ? Kind.NO_SPACE : Kind.IO;
            throw new BlockException(kind, FileErrors.describe(e).replaceAll(DIRECTORY, ""), e);
        }
    }

    private Gate file(int number, long end) throws BlockException {
        OpenFile file = files.get(number);
        if (file == null || end > file.size) {
            throw new BlockException(Kind.INVALID, "the state file is not open, or ends before the request");
        } else if (file.writes && !file.site.equals(sites.get())) {
            // The former image would pass for current with a newer state.
            throw new BlockException(Kind.GONE, "the export has switched to another image");
        }
        return file.gate;
    }

    /// Returns the checksums of an open file. Their requests pass its gate.
    private Gate checksums(int number) throws BlockException {
        return new Gate(new ChecksumArea(file(number, 0)));
    }

    private void executeInTurn(SiteCommand command, long argument, ByteBuffer reply) throws IOException {
        turn.acquireUninterruptibly();
        try {
            if (!channel.isOpen()) {
                throw new BlockException(Kind.GONE, "the client has disconnected");
            }
            ImageSite found = sites.get();
            ImageSite.Report report = found == null
                    ? ImageSite.Report.NOTHING
                    : found.inspect(command == SiteCommand.INSPECT && argument == 1);
            ImageSite site = report.has(ImageSite.Trait.STATE) ? found : null;
            if (command == SiteCommand.INSPECT) {
                SiteCommand.encode(report, reply);
            } else if (command == SiteCommand.OPEN_READ && site == null) {
                reply.putLong(0);
            } else if (site != null) {
                use(site, report.handle(), command, argument, reply);
            } else if (command != SiteCommand.DELETE) {
                throw new BlockException(Kind.INVALID, "the exported image has no place for a state file");
            }
        } finally {
            turn.release();
        }
    }

    private void use(ImageSite site, String image, SiteCommand command, long argument, ByteBuffer reply)
            throws IOException {
        switch (command) {
            case CLAIM -> {
                claim = new Claim(image, argument);
                WRITERS.add(this);
            }
            case OPEN_READ -> register(site, site.readState(), false, reply);
            case OPEN_WRITE -> {
                boolean isFree = writersOf(image).stream()
                        .allMatch(it -> it.claim.writer() == claim.writer() || it.fallsSilent(site.writerTimeout()));
                if (isFree) {
                    fenceEarlierWriters(image);
                }
                register(site, isFree ? site.openState(argument) : null, true, reply);
            }
            default -> {
                if (writersOf(image).stream().anyMatch(SiteSession::writes)) {
                    throw new BlockException(Kind.DENIED, "a quorum is using the state file. Stop it first");
                }
                site.deleteState();
            }
        }
    }

    private boolean writes() {
        return files.values().stream().anyMatch(OpenFile::writes);
    }

    /// Waits until this writer has ended or been silent for a time, and returns false if it sends a command first.
    private boolean fallsSilent(Duration timeout) {
        long heard = heardNanos;
        while (channel.isOpen() && writes() && System.nanoTime() - heard < timeout.toNanos()) {
            if (heardNanos != heard) {
                return false;
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
        return true;
    }

    private static List<SiteSession> writersOf(String image) {
        return WRITERS.stream().filter(it -> it.claim.image.equals(image)).toList();
    }

    /// Ends the connections of other writers, and closes the file that this writer has open.
    private void fenceEarlierWriters(String image) throws BlockException {
        List<SiteSession> writers;
        List<SiteSession> others;
        FENCING.lock();
        try {
            if (isFenced || !claim.image.equals(image)) {
                throw new BlockException(Kind.DENIED, "this connection has no claim to the image");
            }
            writers = writersOf(image);
            others = writers.stream().filter(it -> !it.claim.equals(claim)).toList();
            others.forEach(it -> it.isFenced = true);
        } finally {
            FENCING.unlock();
        }
        others.forEach(it -> it.channel.close());
        for (SiteSession other : others) {
            other.ended.acquireUninterruptibly();
            other.ended.release();
        }
        for (SiteSession writer : writers) {
            writer.files.forEach((number, file) -> {
                if (file.writes) {
                    writer.close(number);
                }
            });
        }
    }

    private void register(ImageSite site, @Nullable BlockDevice device, boolean writes, ByteBuffer reply)
            throws BlockException {
        if (device == null) {
            reply.putLong(0);
            return;
        } else if (files.size() == OPEN_FILES_MAX || lastNumber == Integer.MAX_VALUE) {
            device.close();
            throw new BlockException(Kind.NO_MEMORY, "the connection has opened too many state files");
        }
        int size = (int) Math.min(device.size(), StateLayout.FILE_BYTES_MAX);
        files.put(++lastNumber, new OpenFile(site, writes ? new Gate(device) : Gate.readOnly(device), size, writes));
        reply.putInt(lastNumber).putInt(size);
    }

    /// Closes a file after its requests in flight. It stays listed until then, so that a new writer waits too.
    private void close(int number) {
        OpenFile file = files.get(number);
        if (file == null) {
            return;
        }
        file.gate.drain();
        file.gate.fail(new BlockException(Kind.INVALID, "the state file is not open"));
        try {
            file.gate.device().close();
        } catch (BlockException _) {
            // The client has flushed what it needs.
        }
        files.remove(number);
    }

    /// Closes the files off the event loop, and then runs `then` on it. Called on the loop when the socket is closed
    /// and no request is in flight; only the first call counts.
    void end(Runnable then) {
        if (isEnding) {
            return;
        }
        isEnding = true;
        Runnable last = () -> {
            WRITERS.remove(this);
            ended.release();
            then.run();
        };
        if (files.isEmpty()) {
            last.run();
            return;
        }
        Thread.startVirtualThread(() -> {
            try {
                files.keySet().forEach(this::close);
            } finally {
                channel.eventLoop().execute(last);
            }
        });
    }
}
