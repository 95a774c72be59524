package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.colo.arbiter.Arbiter;
import dev.lockstep.colo.arbiter.ArbiterClient;
import dev.lockstep.colo.arbiter.EtcdArbiter;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Claim.Terms;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.it.Etcd;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.awaitility.core.ConditionFactory;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the arbiters of two nodes against three members of etcd 3.5, with TLS and authentication, whose leader is
/// killed.
@NeedsRoot
class EtcdLeaderIT {
    private static final Identity FIRST = Identity.first(new Nonce(1, 2));
    private static final int LEADERS_KILLED = 2;

    @TempDir
    Path directory;

    @Test
    void one_claim_is_granted_and_a_lease_expires_across_changes_of_leader() throws Exception {
        List<Etcd> members = Etcd.secured(directory, Etcd.Release.DEBIAN_13, 3);
        try (Arbiter primary =
                        new EtcdArbiter(new ArbiterClient(members.getFirst().arbiterOptions()));
                Arbiter secondary =
                        new EtcdArbiter(new ArbiterClient(members.getFirst().arbiterOptions()));
                ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (int epoch = 1; epoch <= LEADERS_KILLED; epoch++) {
                Etcd leader = Objects.requireNonNull(retrying().until(() -> leader(members), Objects::nonNull));
                // A renewal fails if the arbiter mistakes the previous change of leader for a loss of state.
                retrying().untilAsserted(() -> primary.renew(FIRST.pair()));
                retrying().untilAsserted(() -> secondary.watch(FIRST.pair()));
                Identity shared = history(epoch);
                Future<Boolean> one = threads.submit(
                        () -> decide(primary, new Claim(shared, Role.PRIMARY, Terms.UNLESS_TAKEN, Optional.empty())));
                Future<Boolean> other = threads.submit(() ->
                        decide(secondary, new Claim(shared, Role.SECONDARY, Terms.UNLESS_TAKEN, Optional.empty())));
                leader.close();
                assertNotEquals(one.get(), other.get(), "epoch " + epoch);
                leader.restart();
            }
            Claim afterExpiry =
                    new Claim(history(LEADERS_KILLED + 1), Role.SECONDARY, Terms.IF_PRIMARY_IS_GONE, Optional.empty());
            retrying().untilAsserted(() -> secondary.grant(afterExpiry));
        } finally {
            members.forEach(Etcd::close);
        }
    }

    private static Identity history(int epoch) {
        return FIRST.branch(new Nonce(2, epoch)).at(epoch);
    }

    private static @Nullable Etcd leader(List<Etcd> members) throws IOException {
        for (Etcd member : members) {
            if (member.isLeader()) {
                return member;
            }
        }
        return null;
    }

    /// Repeats a claim until it is granted or the peer's is, and returns whether it was granted.
    private static boolean decide(Arbiter arbiter, Claim claim) {
        return retrying().until(() -> isGranted(arbiter, claim), _ -> true);
    }

    private static boolean isGranted(Arbiter arbiter, Claim claim) throws IOException, InterruptedException {
        try {
            arbiter.grant(claim);
            return true;
        } catch (Arbiter.Refusal e) {
            if (e.source != FailureSource.PEER_PROMOTED) {
                throw e;
            }
            return false;
        }
    }

    private static ConditionFactory retrying() {
        return await().atMost(Duration.ofMinutes(1)).pollDelay(Duration.ZERO).ignoreExceptions();
    }
}
