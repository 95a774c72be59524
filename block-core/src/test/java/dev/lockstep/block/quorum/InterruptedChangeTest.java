package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.ChildStatus.State.IN_SYNC;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.FILE;
import static dev.lockstep.block.quorum.SimulatedChild.Kind.SERVED;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Collections;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/// A crash after which only the server's state file has a change of the children. The start command is never edited.
class InterruptedChangeTest extends AdmissionFixture {
    /// The two slots at the beginning of a state file.
    private static final int RECORDS_BYTES = 512 << 10;

    private static final Progress UNWATCHED = (_, _) -> {};

    private static final Progress STOPPING = (_, _) -> {
        throw new BlockException(BlockException.Kind.GONE, "the process stops");
    };

    private SimulatedChild next;
    private List<SimulatedChild> all;

    @BeforeEach
    void startMirror() throws IOException {
        namesState = false;
        create(FILE, SERVED);
        next = child(FILE, "c2");
        all = List.of(children.get(0), children.get(1), next);
        all.forEach(it -> it.siblings = all);
        start(MIRROR);
        write(0, 1);
        finishUpkeep();
    }

    /// Runs a change, kills the quorum, and undoes the change in the children's state files.
    private void storeOnlyOnServer(IoAction<BlockException> change) throws BlockException {
        List<byte[]> records =
                all.stream().map(it -> it.state.peek(0, RECORDS_BYTES)).toList();
        change.run();
        kill();
        for (int index = 0; index < all.size(); index++) {
            all.get(index).state.rot(0, ByteBuffer.wrap(records.get(index)));
        }
    }

    private void assertRestartsWith(int threshold, SimulatedChild... members) throws BlockException {
        finishUpkeep();
        start(MIRROR);
        write(FAR, 2);

        assertEquals(threshold, quorum.options().threshold());
        assertEquals(Collections.nCopies(members.length, IN_SYNC), states());
        for (SimulatedChild member : members) {
            assertArrayEquals(data(1).array(), member.image.peek(0, BYTES));
            assertArrayEquals(data(2).array(), member.image.peek(FAR, BYTES));
        }
    }

    @Test
    void a_resumed_addition_outlasts_the_next_restart() throws IOException {
        storeOnlyOnServer(
                () -> assertThrows(BlockException.class, () -> quorum.attach(next, 2, Preparation.NONE, STOPPING)));
        start(MIRROR);
        quorum.resumeAddition("c2", null, UNWATCHED);

        assertRestartsWith(2, children.get(0), children.get(1), next);
    }

    @Test
    void a_resumed_replacement_outlasts_the_next_restart() throws IOException {
        storeOnlyOnServer(
                () -> assertThrows(BlockException.class, () -> quorum.replace("c1", next, Preparation.NONE, STOPPING)));
        start(MIRROR);
        quorum.resumeReplacement("c2", UNWATCHED);

        assertRestartsWith(1, children.get(0), next);
    }

    @Test
    void the_removal_of_an_added_child_is_completed() throws IOException {
        quorum.attach(next, 2, Preparation.NONE, UNWATCHED);
        storeOnlyOnServer(() -> quorum.detach("c2", 1));
        start(MIRROR);

        assertRestartsWith(1, children.get(0), children.get(1));
    }

    @Test
    void the_removal_of_an_original_child_is_completed() throws IOException {
        quorum.attach(next, 2, Preparation.NONE, UNWATCHED);
        storeOnlyOnServer(() -> quorum.detach("c1", 1));
        start(MIRROR);

        assertRestartsWith(1, children.get(0), next);
    }

    @Test
    void an_older_file_of_the_server_does_not_hide_the_addition_by_another_host() throws IOException {
        host = "bravo";
        start(MIRROR);
        quorum.attach(next, 2, Preparation.NONE, UNWATCHED);
        host = "alpha";

        String refusal = assertThrows(BlockException.class, () -> start(MIRROR)).getMessage();

        assertTrue(refusal.contains("a child has been added"), refusal);
    }
}
