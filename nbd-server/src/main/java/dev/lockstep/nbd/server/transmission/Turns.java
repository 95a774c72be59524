package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.PagePipe;
import io.netty.channel.EventLoop;
import java.util.ArrayDeque;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/// Round-robin scheduling of the connections of one event loop. A connection that has used up the
/// bytes of its turn queues up here. Confined to the loop's thread.
///
/// A connection is *light* if it ended one of the last 64 turns with nothing left to do. Without
/// short turns it would wait for each reply until every busy connection had had a long one.
///
/// - **With no other light connection** a turn is 256 KiB, and the loop polls its sockets after every
///   fourth. Turns in between are tasks, which a loop runs before it polls; polling after each costs
///   a quarter of the rate at 1 MiB.
/// - **With one** a turn is 64 KiB, and the loop polls after each. So a light connection waits for one
///   short turn at most, however many are busy. These are not starved: what the others may do before
///   they go on is less than a turn.
final class Turns {
    /// What one connection may do in a turn, some 100 us: more would not stay in the core's cache.
    private static final int LONG_BYTES = 256 << 10;

    /// The limit of a turn while another connection is light, about 20 us: as long as ten polls of the sockets.
    static final int SHORT_BYTES = 64 << 10;

    /// Long turns before the loop looks at its sockets.
    private static final int LONG_IN_A_ROW = 4;

    /// The number of turns for which a connection counts as light: a few milliseconds, which covers a client's
    /// pause between two requests.
    private static final int REMEMBERED_TURNS = 64;

    /// A connection that takes turns.
    interface Player {
        void play();
    }

    private final ArrayDeque<Player> queue = new ArrayDeque<>();
    private boolean scheduled;
    private int inARow;

    private long turn;

    /// The last connection that ended a turn idle.
    private @Nullable Player lastLight;

    /// The turn until which `lastLight` is light, and that until which any other one is.
    private long lightUntil;

    private long othersLightUntil;

    /// Whether `player` has done all it may in one turn.
    boolean isSpent(Player player, int bytes) {
        return bytes >= SHORT_BYTES && (bytes >= LONG_BYTES || hasLightNeighbour(player));
    }

    /// The most that `player` does in one piece.
    int pieceBytes(Player player) {
        return hasLightNeighbour(player) ? SHORT_BYTES : InlineIo.PIECE_BYTES;
    }

    /// Returns the most that `player` sends in one zero-copy piece, which takes less time than a copy.
    int lentBytes(Player player) {
        return hasLightNeighbour(player) ? SHORT_BYTES : PagePipe.LENT_BYTES_MAX;
    }

    /// The turn of `player` is over.
    ///
    /// @param idle whether it has nothing left to do
    void ended(Player player, boolean idle) {
        turn++;
        if (idle) {
            if (!player.equals(lastLight)) {
                lastLight = player;
                othersLightUntil = lightUntil;
            }
            lightUntil = turn + REMEMBERED_TURNS;
        }
    }

    /// Queues `player` up for its next turn.
    void await(Player player, EventLoop loop) {
        queue.add(player);
        schedule(loop);
    }

    /// Whether a connection other than `player` is light.
    private boolean hasLightNeighbour(Player player) {
        return turn < (player.equals(lastLight) ? othersLightUntil : lightUntil);
    }

    private void schedule(EventLoop loop) {
        @Nullable Player next = queue.peek();
        if (scheduled || next == null) {
            return;
        }
        scheduled = true;
        if (hasLightNeighbour(next) || ++inARow % LONG_IN_A_ROW == 0) {
            loop.schedule(() -> play(loop), 0, TimeUnit.NANOSECONDS);
        } else {
            loop.execute(() -> play(loop));
        }
    }

    private void play(EventLoop loop) {
        scheduled = false;
        try {
            queue.remove().play();
        } finally {
            schedule(loop);
        }
    }
}
