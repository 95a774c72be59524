package dev.lockstep.block.filter.blkdebug;

import dev.lockstep.block.file.HostError;
import dev.lockstep.block.filter.blkdebug.Rule.InjectError;
import dev.lockstep.block.filter.blkdebug.Rule.IoType;
import dev.lockstep.block.filter.blkdebug.Rule.SetState;
import dev.lockstep.block.graph.Step;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The rules of a device, with its current state and active errors.
final class Rules {
    private static final int FIRST_STATE = 1;

    /// Guards: everything below.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<Rule> rules;
    private int state = FIRST_STATE;
    private List<InjectError> active = new ArrayList<>();

    /// Takes the rules in the order of the configuration.
    Rules(List<Rule> rules) {
        this.rules = new ArrayList<>(rules);
        before(Step.NONE);
    }

    /// Evaluates the rules of an event. If several change the state, the first wins.
    void before(Step step) {
        lock.lock();
        try {
            int next = state;
            boolean decided = false;
            List<InjectError> woken = new ArrayList<>();
            for (Rule rule : rules) {
                if (rule.event() != step || (rule.state() != Rule.ANY_STATE && rule.state() != state)) {
                    continue;
                }
                switch (rule) {
                    case InjectError error -> woken.add(error);
                    case SetState change -> {
                        next = decided ? next : change.newState();
                        decided = true;
                    }
                }
            }
            active = woken.isEmpty() ? active : woken;
            state = next;
        } finally {
            lock.unlock();
        }
    }

    /// The error of the first active rule that matches a request, or null.
    @Nullable
    HostError errorFor(IoType type, long offset, long length) {
        lock.lock();
        try {
            for (InjectError rule : active) {
                if (rule.matches(type, offset, length)) {
                    return rule.error().number() == 0 ? null : spent(rule);
                }
            }
            return null;
        } finally {
            lock.unlock();
        }
    }

    private HostError spent(InjectError rule) {
        if (rule.once()) {
            rules.remove(rule);
            active.remove(rule);
        }
        return rule.error();
    }
}
