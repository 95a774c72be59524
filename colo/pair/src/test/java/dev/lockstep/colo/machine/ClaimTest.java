package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.machine.Event.FailureSource;
import java.util.Optional;
import org.junit.jupiter.api.Test;

/// After a failed swap of fixed roles, both nodes of a pair are secondaries of one generation, an epoch apart.
class ClaimTest {
    private static final Optional<Nonce> A = Optional.of(new Nonce(0, 1));
    private static final Optional<Nonce> B = Optional.of(new Nonce(0, 2));
    private static final Optional<FailureSource> TAKEN = Optional.of(FailureSource.PEER_PROMOTED);

    private static Claim claim(Optional<Nonce> node, Role role, long epoch) {
        return new Claim(Identity.first(new Nonce(0, 7)).at(epoch), role, Claim.Terms.UNLESS_TAKEN, node);
    }

    private static Optional<FailureSource> obstacle(Claim granted, Claim next) {
        return next.obstacle(Optional.of(granted.grant()), false);
    }

    @Test
    void only_one_of_two_secondaries_is_granted() {
        assertEquals(TAKEN, obstacle(claim(B, Role.SECONDARY, 2), claim(A, Role.SECONDARY, 3)));
        assertEquals(TAKEN, obstacle(claim(A, Role.SECONDARY, 3), claim(B, Role.SECONDARY, 2)));
    }

    @Test
    void a_node_is_granted_its_own_claim_again_even_if_an_earlier_release_has_stored_it() {
        assertEquals(Optional.empty(), obstacle(claim(A, Role.SECONDARY, 2), claim(A, Role.SECONDARY, 2)));
        assertEquals(
                Optional.empty(), obstacle(claim(Optional.empty(), Role.SECONDARY, 2), claim(A, Role.SECONDARY, 2)));
    }

    @Test
    void a_primary_passes_the_unused_grant_of_a_peer_that_has_followed_it_since() {
        assertEquals(Optional.empty(), obstacle(claim(A, Role.PRIMARY, 2), claim(B, Role.PRIMARY, 3)));
    }
}
