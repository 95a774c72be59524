package dev.lockstep.cli.nbd;

import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.server.FaultSyntax;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerFault;
import dev.lockstep.nbd.server.ServerOptions;
import java.util.List;
import java.util.Set;
import picocli.CommandLine.Option;

/// The options of `lockstep nbd` for testing clients: degradations and faults.
final class ClientTesting {
    @Option(
            names = "--degrade",
            paramLabel = "no-WHAT",
            split = ",",
            description = "For testing clients: disable protocol features to imitate an older server. A comma-separated"
                    + " list of: ${COMPLETION-CANDIDATES}.")
    private List<Degradation> degradations = List.of();

    @Option(
            names = "--fault",
            paramLabel = "FAULT",
            description = {"For testing clients: inject a fault.", FaultSyntax.HELP})
    private List<ServerFault> faults = List.of();

    ServerOptions applyTo(ServerOptions options) {
        return options.without(Set.copyOf(degradations));
    }

    void inject(NbdServer server) {
        faults.forEach(server::inject);
    }
}
