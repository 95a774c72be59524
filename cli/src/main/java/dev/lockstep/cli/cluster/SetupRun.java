package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.EtcdExposure;
import dev.lockstep.cluster.setup.HostSetup;
import dev.lockstep.cluster.setup.SystemServices;
import java.io.IOException;
import java.util.Optional;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Runs a [HostSetup] for `cluster init` or `cluster join`, and prints its result.
record SetupRun(SetupOptions.Host host, HostSetup setup) {
    /// Sets the host up. If a signal ends the process meanwhile, the unfinished files are removed.
    ///
    /// @param given the key of the cluster to join; null to found a cluster
    void run(@Nullable ClusterKey given) throws IOException, InterruptedException {
        Thread onSignal = Thread.ofPlatform().name("set-up interrupted").unstarted(this::interrupted);
        Runtime.getRuntime().addShutdownHook(onSignal);
        try {
            setup.run(given);
        } finally {
            Runtime.getRuntime().removeShutdownHook(onSignal);
        }
        EtcdExposure.warning(host.config().etcd())
                .ifPresent(text -> System.err.println("lockstep cluster: warning: " + text));
    }

    /// Runs on a shutdown hook.
    private void interrupted() {
        try {
            setup.abandon();
        } catch (IOException e) {
            System.err.println("lockstep cluster: " + Failure.sentence(e));
        }
        System.err.println("lockstep cluster: interrupted; run the same command again to set this host up");
    }

    /// Prints how to start the host, or else waits until its service has registered and prints the result.
    ///
    /// @param needsOthers whether etcd cannot have a quorum yet
    /// @param inviter the host that this one has joined, which may have had no quorum until now
    void report(boolean needsOthers, Optional<String> inviter) throws IOException, InterruptedException {
        if (!host.isService() && setup.hasReplacedKey()) {
            System.out.printf("Replaced the key of %s. Its service uses the new one without a restart.%n", host.name());
            if (setup.runsEtcd()) {
                System.out.printf(
                        "Stop its etcd, and start it again:%n  %s%n", EtcdOptions.startCommand(host.directory()));
            }
        } else if (!host.isService()) {
            System.out.printf(
                    "Wrote the configuration of %s to %s. To start the host, run:%n", host.name(), host.directory());
            if (setup.runsEtcd()) {
                System.out.println("  " + EtcdOptions.startCommand(host.directory()));
            }
            System.out.printf("  lockstep cluster serve --config %s%n", ShellWords.quoted(host.configFile()));
        } else if (needsOthers) {
            System.out.printf(
                    "Started %s on %s. The cluster forms when a majority of the etcd hosts has joined.%n",
                    SystemServices.UNIT, host.name());
        } else {
            String fault = setup.awaitRegistration(
                    Stream.concat(Stream.of(host.name()), inviter.stream()).toList());
            System.out.println(
                    fault == null
                            ? host.name() + " is in the cluster."
                            : "Started %s on %s, but it is not in the cluster yet: %s. It keeps trying; see `lockstep cluster status`."
                                    .formatted(SystemServices.UNIT, host.name(), fault));
        }
    }
}
