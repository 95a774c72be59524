package dev.lockstep.colo.volume;

import dev.lockstep.block.Closer;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.qmp.QmpException;
import java.time.Duration;
import java.util.List;
import org.slf4j.LoggerFactory;

/// Follows a configuration in which every member has a new address. The members could otherwise not reach each other
/// to elect a primary, which alone can correct the membership record.
public record Renumbering(Actor actor, Forwarder forwarder, List<Member> configured) {
    private static final Duration RETRY_INTERVAL = Duration.ofSeconds(5);

    /// Call this before the actor starts.
    public void start(Closer resources) {
        if (isPending(actor.node())) {
            forwarder.setAddresses(configured);
            AutoCloseable _ =
                    resources.add(Thread.ofVirtual().name("renumbering").start(this::run)::interrupt);
        }
    }

    private boolean isPending(ReplicaState node) {
        return node.membership()
                .filter(record -> record.members().stream().noneMatch(it -> it.equals(it.findIn(configured))))
                .isPresent();
    }

    private void run() {
        try {
            while (actor.await(it -> !isPending(it) || it.role() == Role.PRIMARY, Long.MAX_VALUE)
                    && isPending(actor.node())) {
                try {
                    actor.order(new Order.SetAddresses(configured));
                } catch (QmpException e) {
                    LoggerFactory.getLogger(Renumbering.class)
                            .warn("cannot record the members' new addresses yet: {}", e.getMessage());
                    Thread.sleep(RETRY_INTERVAL);
                }
            }
            forwarder.setAddresses(List.of());
        } catch (InterruptedException _) {
            // The node is being closed.
        }
    }
}
