package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.CACHE;
import static dev.lockstep.it.combination.Dimension.FLUSH;
import static dev.lockstep.it.combination.Dimension.REQUESTS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.EnumSet;
import java.util.List;
import java.util.Random;
import java.util.Set;

/// An NBD client that sends the case's kind of requests, and records them in a model.
final class Guest implements AutoCloseable {

    private static final int REQUESTS_PER_ROUND = 6;

    final String uri;
    final Model model;

    /// Whether a faulty drive has failed a request.
    boolean hasSeenFault;

    private final Case chosen;
    private final Random random;
    private final RemoteDevice disk;

    Guest(Case chosen, Random random, String uri, Model model) throws IOException {
        this.chosen = chosen;
        this.random = random;
        this.uri = uri;
        this.model = model;
        disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)));
    }

    /// Returns bytes from 1 to 127. Their period is a prime, so that a misplaced block differs.
    static byte[] noise(Random random, int length) {
        byte[] bytes = new byte[length];
        int period = Math.min(length, 1021);
        for (int i = 0; i < period; i++) {
            bytes[i] = (byte) random.nextInt(1, 128);
        }
        for (int filled = period; filled < length; filled *= 2) {
            System.arraycopy(bytes, 0, bytes, filled, Math.min(filled, length - filled));
        }
        return bytes;
    }

    /// Sends a round of requests, which must succeed.
    void work() throws IOException {
        if (chosen.is(REQUESTS, "churn")) {
            byte[] data = noise(random, chosen.diskBytes() / 4096 * 3072);
            for (int i = 0; i < 5; i++) {
                discard(0, data.length);
                write(0, data, false);
            }
        }
        for (int i = 0; i < REQUESTS_PER_ROUND; i++) {
            request(true);
        }
    }

    /// Sends requests to a faulty drive, until three have failed.
    void workDespiteErrors() {
        for (int i = 0, errors = 0; i < 3 * REQUESTS_PER_ROUND && errors < 3; i++) {
            try {
                request(false);
            } catch (IOException e) {
                System.out.println("failed: " + e.getMessage());
                errors++;
                hasSeenFault = true;
            }
        }
    }

    /// Sends a few requests, each with a flush, to a server that is about to be killed.
    void workUntilFailure() {
        try {
            for (int i = 0; i < REQUESTS_PER_ROUND; i++) {
                request(false);
                flush();
            }
        } catch (IOException e) {
            System.out.println("failed: " + e.getMessage());
        }
    }

    /// Flushes a faulty drive.
    void tryFlush() {
        try {
            flush();
        } catch (IOException e) {
            hasSeenFault = true;
            System.out.println("failed: " + e.getMessage());
        }
    }

    /// Compares the whole disk and its block status with the model.
    void verify() throws IOException {
        assertEquals(model.size(), disk.size(), "the size of " + uri);
        verifyContents();
    }

    void verifyContents() throws IOException {
        for (long at = 0; at < model.size(); ) {
            for (Extent extent : disk.extents(at, model.size() - at)) {
                if (extent.kind() != Extent.Kind.DATA) {
                    model.check(
                            "the block status of " + uri,
                            (int) at,
                            new byte[(int) Math.min(extent.length(), model.size() - at)]);
                }
                at = extent.end();
            }
        }
        model.check(uri, 0, read(0, model.size()));
    }

    byte[] read(int offset, int length) throws IOException {
        byte[] bytes = new byte[length];
        disk.read(offset, ByteBuffer.wrap(bytes));
        return bytes;
    }

    /// Writes data, which [#work] does only by chance.
    void writeOnce() throws IOException {
        write(0, noise(random, Math.max(512, disk.capabilities().alignment())), false);
    }

    private void request(boolean mayRead) throws IOException {
        List<String> sizes = List.of("bytes", "sectors", "clusters", "megabytes");
        String size =
                chosen.is(REQUESTS, "mixed", "churn") ? sizes.get(random.nextInt(sizes.size())) : chosen.get(REQUESTS);
        int unit = switch (size) {
            case "bytes" -> 1;
            case "sectors" -> 512;
            case "clusters" -> 64 << 10;
            default -> 1 << (4 * random.nextInt(5));
        };
        int quarter = chosen.diskBytes() / 4;
        unit = Math.max(unit, disk.capabilities().alignment());
        int length = size.equals("megabytes")
                ? random.nextInt(quarter, 3 * quarter) / unit * unit
                : unit * random.nextInt(1, 5);
        // Half of the requests lie at a few cluster boundaries, so that even small ones overlap.
        int near = random.nextBoolean()
                ? random.nextInt(model.size())
                : random.nextInt(5) * quarter - random.nextInt(length + 1);
        int offset = Math.clamp(near, 0, model.size() - length) / unit * unit;
        switch (random.nextInt(mayRead ? 12 : 10)) {
            case 0 -> discard(offset, length);
            case 1, 2 -> write(offset, new byte[length], true);
            case 3 -> write(offset, new byte[length], false);
            case 10, 11 -> model.check(uri, offset, read(offset, length));
            default -> write(offset, noise(random, length), false);
        }
        if (chosen.is(FLUSH, "sometimes") && random.nextInt(4) == 0) {
            flush();
        }
    }

    private void write(int offset, byte[] data, boolean asZeroRequest) throws IOException {
        Set<WriteFlag> flags = EnumSet.noneOf(WriteFlag.class);
        if (chosen.is(FLUSH, "fua") && random.nextBoolean()) {
            flags.add(WriteFlag.FUA);
        }
        if (asZeroRequest && random.nextBoolean()) {
            flags.add(WriteFlag.MAY_UNMAP);
        }
        boolean durable = flags.contains(WriteFlag.FUA) || chosen.is(CACHE, "writethrough", "directsync");
        log((asZeroRequest ? "zero " : data[0] == 0 ? "write zeroes " : "write ") + flags, offset, data.length);
        try {
            if (asZeroRequest) {
                disk.zero(offset, data.length, flags);
            } else {
                writeInPieces(offset, data, flags);
            }
        } catch (IOException e) {
            model.forget(offset, data.length);
            throw e;
        }
        model.write(offset, data, durable);
    }

    /// Sometimes splits a write into concurrent requests, which meet inside a cluster.
    private void writeInPieces(int offset, byte[] data, Set<WriteFlag> flags) throws IOException {
        int unit = Math.max(disk.capabilities().alignment(), data.length % 512 == 0 ? 512 : 1);
        int piece = random.nextInt(3) == 0 ? Math.ceilDiv(data.length, 5 * unit) * unit : data.length;
        try (Closer replies = new Closer()) {
            for (int at = 0; at < data.length; at += piece) {
                Pending reply = disk.startWrite(
                        offset + at, ByteBuffer.wrap(data, at, Math.min(piece, data.length - at)), flags);
                replies.add(reply::await);
            }
        }
    }

    private void discard(int offset, int length) throws IOException {
        if (disk.capabilities().discard() != Capabilities.Support.NONE) {
            log("discard", offset, length);
            model.forget(offset, length);
            disk.discard(offset, length);
        }
    }

    private void flush() throws IOException {
        log("flush", 0, 0);
        disk.flush();
        model.flush();
    }

    private void log(String request, int offset, int length) {
        System.out.printf("%s: %s %d..%d%n", uri, request, offset, offset + length);
    }

    @Override
    public void close() {
        disk.close();
    }
}
