package dev.lockstep.repagent.history;

import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Random;

/// A group of the moves from which a history is made.
abstract class Moves {
    interface Action {
        void run(Machine machine) throws IOException;
    }

    /// One event in the life of a machine.
    ///
    /// @param needsSource whether a machine that runs on the hub is first failed back
    record Move(String name, boolean needsSource, Consent consent, Action action) {}

    /// Whether the hub may ask for consent to the machine's source, during a move and the failback that it leaves.
    enum Consent {
        FORBIDDEN,
        PERMITTED
    }

    final HubHistory history;
    final HubSite site;
    final Operator operator;
    final Random random;

    Moves(HubHistory history) {
        this.history = history;
        site = history.site;
        operator = history.operator;
        random = history.random;
    }

    abstract List<Move> all();

    /// Chooses one of several values, and adds the choice to the trace.
    <T> T choose(String subject, List<T> values) {
        T value = values.get(random.nextInt(values.size()));
        history.trace(subject + ": " + value);
        return value;
    }

    boolean chance(String subject) {
        return choose(subject, List.of(false, true));
    }

    void passUpTo(int seconds) {
        site.pass(Duration.ofMillis(random.nextInt(1000 * seconds)));
    }

    /// The ways in which a process ends.
    enum End {
        STOP,
        KILL,
        POWER_CUT
    }

    void endAgent(Machine machine) throws IOException {
        End end = choose("the agent ends", List.of(End.values()));
        if (end == End.STOP) {
            machine.source.stop();
        } else {
            machine.source.kill();
        }
        if (end == End.POWER_CUT) {
            machine.source.drive.cutPower(random);
            machine.recordState();
        }
        machine.source.hasGuest = false;
    }

    void endHub() throws IOException {
        End end = choose("the hub ends", List.of(End.values()));
        if (end == End.STOP) {
            site.stopHub();
        } else {
            site.killHub(end == End.POWER_CUT);
        }
    }

    /// Lets one guest write more than the limit for all journals.
    void exceedSpace(Machine machine) throws IOException {
        machine.points.isShortOfSpace = true;
        for (long written = 0; written < site.spaceBytes * 5 / 4; written += Machine.DISK_BYTES) {
            machine.rewriteDisk();
            site.pass(Duration.ofMillis(1200));
        }
        site.pass(Duration.ofSeconds(12));
    }

    /// Lets the guests on the source hosts work.
    void workOnSources() throws IOException {
        for (Machine machine : history.machines) {
            if (!machine.isOnHub()) {
                machine.work();
            }
        }
    }
}
