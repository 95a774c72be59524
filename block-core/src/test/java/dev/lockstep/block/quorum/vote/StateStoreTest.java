package dev.lockstep.block.quorum.vote;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateCopy;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class StateStoreTest {
    @Test
    void a_state_file_that_was_busy_at_its_close_does_not_lock_its_successor_out(@TempDir Path directory)
            throws BlockException {
        Voter voter = new Voter(new MissingChild("a"));
        var server = new ServerState(new HostStates(List.of()), null, it -> it);
        Ledger ledger = new Ledger(server);
        ledger.setChildren(List.of(voter));
        var settings = new Settings(new AtomicInteger(1), true, false, true, Duration.ofMinutes(1), true, null);
        var store = new StateStore(settings, ledger, new ChecksumTable(settings, ledger), server);
        ImageSite site = LocalSite.named(directory.resolve("state"), directory);
        StateCopy old = new StateCopy(site, "a");
        voter.isAttached = true;
        voter.copy = old;
        try {
            store.start();
            old.probe(Duration.ofMinutes(1), () -> store.close(old));
            voter.copy = new StateCopy(site, "a");
            store.start();

            assertEquals(List.of(), store.problems());
        } finally {
            store.close();
        }
    }
}
