package dev.lockstep.it;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/// The long scenarios of a cluster's guest. Together with [ClusterSystemIT] they would not fit one part of the soak.
@SoakOnly
@NeedsRoot
@Isolated("under the load of other tests, a host would count as lost")
class ClusterGuestFaultsIT extends ClusterGuestStages {
    @Test
    @Order(2)
    void an_unprotected_guest_starts_on_older_data_only_on_request() {
        state().loseUnprotectedGuest();
    }

    @Test
    @Order(3)
    void the_firmware_state_follows_a_migration() {
        state().migrate();
    }

    @Test
    @Order(4)
    void saved_memory_is_resumed() {
        state().resumeSavedMemory();
    }

    @Test
    @Order(5)
    void firmware_changes_during_a_hosts_shutdown_reach_the_next_host() {
        state().powerOffHost();
    }

    @Test
    @Order(6)
    void a_stopped_domain_is_imported_for_vhost_user() {
        state().importStopped();
    }

    @Test
    @Order(7)
    void the_key_is_replaced_under_a_guest_and_an_offline_host_returns() {
        state().rotateKey();
    }

    @Test
    @Order(8)
    void another_host_completes_the_revert_of_a_guest() {
        // This stage restarts the guest, so the next one has the short delay.
        operations().shortenReconnectDelay();
        new GuestSnapshotScenarios(all(), uefi).interruptRevert();
    }

    @Test
    @Order(9)
    void the_guest_rides_out_a_long_outage_of_the_switch() {
        operations().switchOutage();
    }
}
