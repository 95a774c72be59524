package dev.lockstep.cluster.volume.scrub;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Compared;
import dev.lockstep.cluster.volume.VolumeCalls.Verify;
import dev.lockstep.cluster.volume.VolumeCommands;
import dev.lockstep.cluster.volume.VolumeObserver;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.time.Duration;
import java.util.List;

/// The commands that run a step of `volume verify` on a volume's primary.
public record VerifyCommands(LocalHost host, Scrubber scrubber, VolumeObserver observer) {
    private static final Duration SWITCHOVER_TIMEOUT = Duration.ofSeconds(2);
    private static final Call<Verify, Compared> ON_HOST = Call.internal(
                    "x-host-verify", "Runs `colo-verify` on this host's replica.", Verify.class, Compared.class)
            .within(Duration.ofMinutes(2));

    public static final Call<Check, Compared> CHECK = Call.internal(
                    "x-host-check",
                    "Compares this host's replica with its checksums, even if no other is in sync.",
                    Check.class,
                    Compared.class)
            .within(Duration.ofMinutes(2));

    public record Check(
            @Argument("The volume's name and ID.") String name,
            @Argument("Where the step begins.") long offset) {}

    public List<Command<?>> commands() {
        return List.of(
                VolumeCalls.VERIFY.serve(this::verify),
                ON_HOST.serve(this::verifyHere),
                CHECK.serve(it ->
                        run(it.name(), VerifyRequest.of(it.offset(), false).withoutVote())));
    }

    /// Repeats a failed step once, because a host may just have died, or the primary may be moving to the volume's
    /// writer.
    private Compared verify(Verify request) throws IOException, InterruptedException {
        try {
            return verifyOnPrimary(request);
        } catch (IOException _) {
            VolumeStatus _ = observer.awaitFailover(request.name());
            var _ = observer.await(request.name(), it -> VolumeCommands.isInSync(it.status()), SWITCHOVER_TIMEOUT);
            return verifyOnPrimary(request);
        }
    }

    private Compared verifyOnPrimary(Verify request) throws IOException, InterruptedException {
        ClusterView view = host.view();
        VolumeRecord volume = view.volume(request.name());
        HostReport.NodeReport primary = HostCalls.primary(host, view, volume, volume::involves)
                .orElseThrow(() ->
                        new IOException("cannot verify the volume '%s': it has no primary; see `lockstep volume status`"
                                .formatted(volume.name())));
        String target = primary.facts().membership().primary();
        return host.peers()
                .call(
                        target,
                        ON_HOST,
                        new Verify(volume.selector(), request.offset(), request.repair(), request.prefer()));
    }

    private Compared verifyHere(Verify request) throws IOException, InterruptedException {
        if (request.prefer() != null && !request.repair()) {
            throw new IOException("cannot verify the volume: --prefer needs --repair");
        }
        return run(
                request.name(),
                request.prefer() == null
                        ? VerifyRequest.of(request.offset(), request.repair())
                        : VerifyRequest.preferring(request.offset(), request.prefer()));
    }

    private Compared run(String selector, VerifyRequest request) throws IOException, InterruptedException {
        ClusterView view = host.view();
        VerifyStep result = scrubber.verify(view, view.catalog().select(selector), request);
        Side.Verified step = result.verified();
        boolean selfRepairing =
                !request.repair() && !step.votes().isEmpty() && result.differingBytes() == 0 && result.lostBytes() == 0;
        return new Compared(
                step.endBytes(),
                step.diskBytes(),
                step.differing(),
                step.votes(),
                step.snapshots(),
                selfRepairing ? true : null);
    }
}
