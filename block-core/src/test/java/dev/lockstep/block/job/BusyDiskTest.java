package dev.lockstep.block.job;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob.Status;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests block jobs on a disk under concurrent guest writes. Like the server, the guests use the non-blocking
/// path where possible.
class BusyDiskTest {
    private static final int PAGE = 4096;
    private static final int SIZE = 16 << 20;
    private static final int GUESTS = 2;

    /// Writes per guest, enough to last until a job has ended.
    private static final int WRITES = 5_000;

    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final Graph graph = new Graph();
    private final Random random = new Random(Seeds.next("busy disk"));
    private final byte[] expected = new byte[SIZE];
    private final Node disk;
    private final Node copy;
    private final Gate guest;

    BusyDiskTest() throws BlockException {
        disk = node("disk");
        copy = node("copy");
        guest = graph.connect(disk, "guest", Access.shared(false));
        for (int at = 0; at < SIZE; at += SIZE / 8) {
            write(random, at, SIZE / 16);
        }
    }

    private Node node(String name) throws BlockException {
        Node node = new Node(name, "file", "", FileDevice.inMemory(name, SIZE), Map.of());
        graph.add(node);
        return node;
    }

    private LiveOptions options() {
        LiveOptions.Requests requests = LiveOptions.Requests.DEFAULT;
        return new LiveOptions(graph, "j", LiveOptions.ALL, requests, "", TIMEOUT);
    }

    /// Each guest writes to its own pages, interleaved with those of the other guests.
    private List<Thread> guests() {
        List<Thread> guests = new ArrayList<>();
        for (int number = 0; number < GUESTS; number++) {
            int first = number;
            Random choices = new Random(random.nextLong());
            guests.add(Thread.ofPlatform().start(() -> write(choices, first)));
        }
        return guests;
    }

    private void write(Random choices, int first) {
        try {
            for (int count = 0; count < WRITES; count++) {
                int page = first + GUESTS * choices.nextInt(SIZE / PAGE / GUESTS);
                write(choices, page * PAGE, PAGE);
            }
        } catch (BlockException e) {
            throw new AssertionError(e);
        }
    }

    private void write(Random choices, int offset, int length) throws BlockException {
        byte[] bytes = new byte[length];
        if (choices.nextInt(8) > 0) {
            choices.nextBytes(bytes);
            ByteBuffer source = ByteBuffer.allocateDirect(length).put(bytes).flip();
            if (!guest.writeNow(offset, source)) {
                guest.write(offset, source, WriteFlag.NONE);
            }
        } else {
            guest.zero(offset, length, WriteFlag.UNMAP);
        }
        System.arraycopy(bytes, 0, expected, offset, length);
    }

    private LiveJob start(LiveWork work) {
        JobTerms terms = new JobTerms(true, false, 0, OnError.REPORT, OnError.REPORT, null);
        LiveJob job = new LiveJob("j", "copy", terms, work, new ReadyListener());
        job.start();
        return job;
    }

    private static byte[] bytes(Node node) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(SIZE);
        node.device().read(0, bytes);
        return bytes.array();
    }

    private static void end(List<Thread> guests) throws InterruptedException {
        for (Thread each : guests) {
            each.join();
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_mirror_contains_every_write(boolean atOnce) throws Exception {
        List<Thread> guests = guests();
        LiveJob job = start(new MirrorWork(
                options(), disk, copy, atOnce ? MirrorOptions.WRITE_BLOCKING : MirrorOptions.BACKGROUND));
        await().atMost(TIMEOUT).until(() -> job.status() == Status.READY);
        job.complete();
        job.awaitEnd();
        assertNull(job.error());
        end(guests);
        assertEquals(copy, graph.target(guest));
        assertArrayEquals(expected, bytes(copy));
    }

    @RepeatedTest(2)
    void a_backup_contains_no_write_made_after_its_start() throws Exception {
        byte[] before = expected.clone();
        BackupWork work = new BackupWork(options(), disk, copy, JobFixture.BACKUP);
        try (Change change = graph.change(TIMEOUT, work.touched().toArray(Node[]::new))) {
            work.begin(change);
            change.commit();
        }
        List<Thread> guests = guests();
        LiveJob job = start(work);
        job.awaitEnd();
        end(guests);
        assertNull(job.error());
        assertArrayEquals(before, bytes(copy));
        assertArrayEquals(expected, bytes(disk));
    }
}
