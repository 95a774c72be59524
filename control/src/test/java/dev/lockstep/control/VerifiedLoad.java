package dev.lockstep.control;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.CopyOnWriteArrayList;

/// Runs clients that write to a disk and verify every byte they read, until closed. Each client owns a separate
/// range of the disk and tracks its expected content.
final class VerifiedLoad implements AutoCloseable {
    private static final int CLIENTS = 3;
    private static final int REQUEST_MAX = 96 << 10;

    private final List<RemoteDevice> disks = new ArrayList<>();
    private final List<Thread> threads = new ArrayList<>();
    private final List<String> failures = new CopyOnWriteArrayList<>();
    private volatile boolean stopped;

    VerifiedLoad(NbdUri uri, Random random) throws BlockException {
        for (int index = 0; index < CLIENTS; index++) {
            RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(uri));
            disks.add(disk);
            int length = (int) (disk.size() / CLIENTS);
            long offset = (long) index * length;
            Random own = new Random(random.nextLong());
            threads.add(Thread.ofVirtual().start(() -> work(disk, offset, length, own)));
        }
    }

    /// Returns the failures so far.
    List<String> failures() {
        return failures;
    }

    private void work(RemoteDevice disk, long offset, int length, Random random) {
        byte[] known = new byte[length];
        try {
            while (!stopped) {
                int size = 1 + random.nextInt(random.nextInt(8) == 0 ? REQUEST_MAX : 4096);
                int at = random.nextInt(length - size);
                operate(disk, offset, known, at, size, random);
            }
            check(disk, offset, known, 0, length);
        } catch (BlockException e) {
            failures.add("a request failed: " + e.getMessage());
        }
    }

    private void operate(RemoteDevice disk, long offset, byte[] known, int at, int size, Random random)
            throws BlockException {
        switch (random.nextInt(8)) {
            case 0 -> disk.flush();
            case 1 -> {
                disk.zero(offset + at, size, WriteFlag.NONE);
                ByteBuffer.wrap(known, at, size).put(new byte[size]);
            }
            case 2, 3, 4 -> check(disk, offset, known, at, size);
            default -> {
                byte[] bytes = new byte[size];
                random.nextBytes(bytes);
                disk.write(offset + at, ByteBuffer.wrap(bytes), WriteFlag.NONE);
                ByteBuffer.wrap(known, at, size).put(bytes);
            }
        }
    }

    private void check(RemoteDevice disk, long offset, byte[] known, int at, int size) throws BlockException {
        ByteBuffer read = ByteBuffer.allocate(size);
        disk.read(offset + at, read);
        int differs = read.flip().mismatch(ByteBuffer.wrap(known, at, size));
        if (differs >= 0) {
            failures.add("the disk reads as it should not at %d".formatted(offset + at + differs));
            stopped = true;
        }
    }

    /// Makes every client verify all of its data once more.
    @Override
    public void close() {
        stopped = true;
        for (Thread thread : threads) {
            try {
                thread.join();
            } catch (InterruptedException e) {
                throw new IllegalStateException(e);
            }
        }
        disks.forEach(RemoteDevice::close);
    }
}
