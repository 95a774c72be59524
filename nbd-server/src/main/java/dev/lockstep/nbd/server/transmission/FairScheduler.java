package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.PagePipe;
import io.netty.channel.EventLoop;
import java.util.ArrayDeque;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/// Round-robin scheduling of the connections of one event loop. A connection that has used up the bytes of its turn
/// is queued here. Confined to the loop's thread.
///
/// A connection is *light* if it was idle at the end of one of the last 64 turns. Without short turns, each of its
/// replies would wait until every busy connection had had a long turn.
///
/// - **With no other light connection**, a turn is 256 KiB, and the loop polls its sockets after every fourth turn.
///   The turns in between are tasks, which the loop runs before it polls. Polling after each turn costs 25 % of the
///   throughput with 1 MiB requests.
/// - **With a light connection**, a turn is 64 KiB, and the loop polls after each. A light connection thus waits
///   for at most one short turn, however many are busy. Busy connections are not starved, because the others do
///   less than one turn's work before they continue.
final class FairScheduler {
    /// The bytes that a connection may transfer in one turn, which take about 100 us. More would not fit into the
    /// core's cache.
    private static final int LONG_BYTES = 256 << 10;

    /// The limit of a turn while another connection is light, about 20 us: as long as ten polls of the sockets.
    static final int SHORT_BYTES = 64 << 10;

    /// The number of long turns between two polls of the sockets.
    private static final int LONG_IN_A_ROW = 4;

    /// The number of turns for which a connection counts as light: a few milliseconds, which covers a client's
    /// pause between two requests.
    private static final int REMEMBERED_TURNS = 64;

    /// A connection that takes turns.
    interface Participant {
        void takeTurn();
    }

    private final ArrayDeque<Participant> queue = new ArrayDeque<>();
    private boolean scheduled;
    private int inARow;

    private long turn;

    /// The last connection that ended a turn idle.
    private @Nullable Participant lastLight;

    /// The turn until which `lastLight` counts as light, and the turn until which any other connection does.
    private long lightUntil;

    private long othersLightUntil;

    /// Whether `participant` has used up its turn.
    boolean isSpent(Participant participant, int bytes) {
        return bytes >= SHORT_BYTES && (bytes >= LONG_BYTES || hasLightNeighbour(participant));
    }

    /// Returns the maximum size of one piece for `participant`.
    int pieceBytes(Participant participant) {
        return hasLightNeighbour(participant) ? SHORT_BYTES : InlineIo.PIECE_BYTES;
    }

    /// Returns the most that `participant` sends in one zero-copy piece, which takes less time than a copy.
    int spliceBytes(Participant participant) {
        return hasLightNeighbour(participant) ? SHORT_BYTES : PagePipe.SPLICE_BYTES_MAX;
    }

    /// Ends the turn of `participant`.
    ///
    /// @param idle whether it has nothing left to do
    void ended(Participant participant, boolean idle) {
        turn++;
        if (idle) {
            if (!participant.equals(lastLight)) {
                lastLight = participant;
                othersLightUntil = lightUntil;
            }
            lightUntil = turn + REMEMBERED_TURNS;
        }
    }

    /// Queues `participant` for its next turn.
    void await(Participant participant, EventLoop loop) {
        queue.add(participant);
        schedule(loop);
    }

    /// Whether a connection other than `participant` is light.
    private boolean hasLightNeighbour(Participant participant) {
        return turn < (participant.equals(lastLight) ? othersLightUntil : lightUntil);
    }

    private void schedule(EventLoop loop) {
        @Nullable Participant next = queue.peek();
        if (scheduled || next == null) {
            return;
        }
        scheduled = true;
        if (hasLightNeighbour(next) || ++inARow % LONG_IN_A_ROW == 0) {
            loop.schedule(() -> takeTurn(loop), 0, TimeUnit.NANOSECONDS);
        } else {
            loop.execute(() -> takeTurn(loop));
        }
    }

    private void takeTurn(EventLoop loop) {
        scheduled = false;
        try {
            queue.remove().takeTurn();
        } finally {
            schedule(loop);
        }
    }
}
