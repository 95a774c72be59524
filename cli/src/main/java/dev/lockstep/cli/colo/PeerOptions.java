package dev.lockstep.cli.colo;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import picocli.CommandLine.Option;

/// The addresses of a primary's secondary.
final class PeerOptions {
    static final String SECONDARY_HELP = "The secondary's --listen address, with the pair's name as the export:"
            + " nbd://HOST:PORT/NAME or nbd+unix:///NAME?socket=PATH.";

    @Option(names = "--secondary", required = true, paramLabel = "URI", description = SECONDARY_HELP)
    @SuppressWarnings("NullAway.Init")
    NbdUri secondary;

    @Option(
            names = "--secondary-monitor",
            required = true,
            paramLabel = "ADDRESS",
            description = "The secondary's --monitor.")
    @SuppressWarnings("NullAway.Init")
    Address monitor;
}
