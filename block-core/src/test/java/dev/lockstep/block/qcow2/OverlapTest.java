package dev.lockstep.block.qcow2;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests qcow2 requests that overtake a slow request.
@NeedsPeers
class OverlapTest {
    private static final int SIZE = 8 << 20;
    private static final int CLUSTER = 64 << 10;
    private static final int SUBCLUSTER = CLUSTER / 32;

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private interface Requests {
        void run(Gate gate) throws BlockException;
    }

    /// Writes to an image while one write to the underlying file is blocked, and returns the contents.
    ///
    /// @param held the guest offset of the slow write
    private byte[] pass(String options, Requests before, long held, Requests slow, Requests others) throws Exception {
        Path image = directory.resolve("image.qcow2");
        ImageSpec.of(options, SIZE).create(image);
        FaultDevice faults = new FaultDevice(new Gate(new RecordingDevice(Files.readAllBytes(image))));
        try (Qcow2Device device = Qcow2Device.open(new Gate(faults), null, null, Qcow2Options.DEFAULTS, false);
                ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            Gate gate = new Gate(device);
            before.run(gate);
            gate.flush();
            long host = device.locate(held, 1).position();
            FaultDevice.Rule rule =
                    faults.add(Fault.hold().on(Operation.WRITE).in(host, 1).times(1));
            Future<?> passed = threads.submit(() -> {
                slow.run(gate);
                return null;
            });
            await().until(() -> rule.hits() == 1);
            others.run(gate);
            rule.remove();
            passed.get();
            return DiskModel.read(gate, 0, SIZE);
        }
    }

    private static void write(Gate gate, long offset, int length, int value) throws BlockException {
        gate.write(offset, ByteBuffer.wrap(bytes(length, value)), WriteFlag.NONE);
    }

    private static byte[] bytes(int length, int value) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }

    /// The first write starts in an unallocated subcluster and ends in an allocated one.
    @Test
    void two_writes_that_share_a_subcluster_are_both_preserved() throws Exception {
        int there = 6 * SUBCLUSTER;
        byte[] found = pass(
                "cluster_size=65536,extended_l2=on",
                gate -> write(gate, there, SUBCLUSTER, 1),
                there - 1,
                gate -> write(gate, there - SUBCLUSTER, SUBCLUSTER + 1024, 2),
                gate -> write(gate, there + 1024, 1024, 3));
        assertArrayEquals(bytes(SUBCLUSTER + 1024, 2), Arrays.copyOfRange(found, there - SUBCLUSTER, there + 1024));
        assertArrayEquals(bytes(1024, 3), Arrays.copyOfRange(found, there + 1024, there + 2048));
    }

    /// The write starts before the first of two commits, and the second commit unmaps its cluster.
    @Test
    void a_slow_write_never_lands_in_a_reallocated_cluster() throws Exception {
        byte[] found = pass(
                "cluster_size=65536",
                gate -> write(gate, 0, 2 * CLUSTER, 1),
                CLUSTER,
                gate -> write(gate, CLUSTER, CLUSTER, 2),
                gate -> {
                    for (int cluster = 0; cluster < 2; cluster++) {
                        gate.discard((long) cluster * CLUSTER, CLUSTER);
                        gate.flush();
                    }
                    write(gate, 5 * CLUSTER, 2 * CLUSTER, 5);
                });
        assertArrayEquals(bytes(2 * CLUSTER, 5), Arrays.copyOfRange(found, 5 * CLUSTER, 7 * CLUSTER));
    }
}
