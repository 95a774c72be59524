package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Writes that a client has not flushed are stored, or their loss is reported.
class UnflushedWritesTest extends DaemonFixture {
    private static final Fault COUNTS = Fault.delay(Duration.ZERO).on(Fault.Operation.FLUSH);
    private static final Fault FAILS = Fault.error(Kind.IO).on(Fault.Operation.FLUSH);

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_stop_reports_a_failed_flush_and_flushes_the_other_disks(boolean withJob) throws Exception {
        FaultDevice.Rule first = writtenDisk("a").add(COUNTS);
        writtenDisk("b").add(FAILS);
        FaultDevice.Rule last = writtenDisk("c").add(COUNTS);
        if (withJob) {
            addFile("target", SIZE);
            run("blockdev-backup", "{'job-id': 'j', 'device': 'c', 'target': 'target', 'sync': 'none'}");
            daemon.unexport("ec");
        }
        assertThrows(IOException.class, daemon::close);
        assertTrue(first.hits() > 0 && last.hits() > 0);
        assertEquals(List.of(), daemon.graph().nodes());
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_disk_that_hangs_does_not_keep_a_stop_from_flushing_another(boolean inWrite) throws Exception {
        FaultDevice.Rule hang = writtenDisk("a").add(Fault.hold());
        FaultDevice.Rule other = writtenDisk("b").add(COUNTS);
        try (RemoteDevice client = daemon.connect("ea");
                var threads = Executors.newVirtualThreadPerTaskExecutor()) {
            if (inWrite) {
                var _ = client.startWrite(0, ByteBuffer.allocate(512), WriteFlag.NONE);
                await().until(() -> hang.hits() > 0);
            }
            var stop = threads.submit(() -> {
                daemon.close();
                return true;
            });
            try {
                await().until(() -> other.hits() > 0);
                assertFalse(stop.isDone());
            } finally {
                hang.remove();
            }
            assertTrue(stop.get());
        }
    }

    @Test
    void a_stop_succeeds_if_a_quorum_tolerates_its_failed_child() throws Exception {
        drive("a").add(FAILS);
        FaultDevice.Rule other = drive("b").add(COUNTS);
        add("q", "quorum", "'children': ['a', 'b'], 'vote-threshold': 1");
        export("e", "q");
        writeAndClose(daemon.connect("e"));
        daemon.close();
        assertTrue(other.hits() > 0);
    }

    @ParameterizedTest
    @CsvSource({"nbd, true", "nbd, false", "raw, true", "raw, false", "qcow2, true", "qcow2, false"})
    void a_stop_needs_the_server_of_an_nbd_node_only_for_unflushed_writes(String top, boolean flushed)
            throws Exception {
        try (NbdServer server = NbdServer.serve(new Export("disk", new MemoryDevice(4 * SIZE)))) {
            Address _ = server.listen(new Address.Unix(directory.resolve("remote")));
            add("nbd", "nbd", "'export': 'disk', 'server': {'type': 'unix', 'path': '@remote'}");
            if (top.equals("qcow2")) {
                assertEquals("", create("'driver': 'qcow2', 'file': 'nbd', 'size': " + SIZE));
            }
            if (!top.equals("nbd")) {
                add(top, top, "'file': 'nbd'");
            }
            export("e", top);
            writeAndClose(daemon.connect("e"));
            try (RemoteDevice client = daemon.connect("e")) {
                client.flush();
            }
            if (!flushed) {
                writeAndClose(daemon.connect("e"));
            }
            server.closeNow();
        }

        if (flushed) {
            daemon.close();
        } else {
            assertThrows(IOException.class, daemon::close);
        }
    }

    @Test
    void the_deletion_of_a_node_reports_a_failed_flush() throws Exception {
        writtenDisk("a").add(FAILS);
        daemon.unexport("ea");
        assertRejected("flush", "blockdev-del", "{'node-name': 'a'}");
    }

    @Test
    void a_snapshot_is_rejected_until_its_base_is_flushed() throws Exception {
        FaultDevice.Rule fault = writtenDisk("a").add(FAILS);
        addImage("top", "qcow2", SIZE, "'backing': null");
        assertRejected("flush", "blockdev-snapshot", "{'node': 'a', 'overlay': 'top'}");
        try (RemoteDevice client = daemon.connect("ea")) {
            assertThrows(IOException.class, client::flush);
        }
        fault.remove();
        run("blockdev-snapshot", "{'node': 'a', 'overlay': 'top'}");
    }

    @Test
    void a_mirror_does_not_switch_to_an_overlay_of_a_disk_that_cannot_be_flushed() throws Exception {
        FaultDevice.Rule fault = writtenDisk("a").add(FAILS);
        String error =
                runJob("drive-mirror", "'device': 'a', 'target': '@top', 'format': 'qcow2', 'sync': 'none'", true);
        assertFalse(error.isEmpty());
        assertTrue(fault.hits() > 0);
        fault.remove();
    }

    @Test
    void an_embedded_server_flushes_each_export_and_reports_a_failure() throws Exception {
        FaultDevice working = new FaultDevice(new Gate(new MemoryDevice(SIZE)));
        FaultDevice.Rule flushes = working.add(COUNTS);
        Export bad = new Export("a", new FaultDevice(new Gate(new MemoryDevice(SIZE)), FAILS));
        Export good = new Export("b", working);
        try (NbdServer server = NbdServer.serve(bad, good)) {
            writeAndClose(RemoteDevice.open(RemoteOptions.of(server.uri(bad))));
            writeAndClose(RemoteDevice.open(RemoteOptions.of(server.uri(good))));
            assertThrows(IOException.class, server::stop);
            assertTrue(flushes.hits() > 0);
        }
    }

    private FaultDevice drive(String name) throws IOException {
        FaultDevice drive = new FaultDevice(new Gate(new MemoryDevice(SIZE)));
        daemon.graph().add(new Node(name, "file", name, drive, Map.of()));
        return drive;
    }

    /// Adds a raw node with an unflushed write and the export `eNAME`, and returns its drive.
    private FaultDevice writtenDisk(String name) throws Exception {
        FaultDevice drive = drive(name + "-drive");
        add(name, "raw", "'file': '%s-drive'".formatted(name));
        export("e" + name, name);
        writeAndClose(daemon.connect("e" + name));
        return drive;
    }

    private static void writeAndClose(RemoteDevice client) throws IOException {
        try (client) {
            client.write(0, ByteBuffer.wrap(new byte[] {7}), WriteFlag.NONE);
        }
    }
}
