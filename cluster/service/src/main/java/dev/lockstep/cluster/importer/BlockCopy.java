package dev.lockstep.cluster.importer;

import dev.lockstep.block.Units;
import dev.lockstep.cluster.guest.domain.DomainDisk;
import dev.lockstep.colo.volume.ReadOnlyExports;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.function.Consumer;

/// Moves a drive of a running domain to a volume with `virsh blockcopy`, which the guest does not notice.
record BlockCopy(Virsh virsh, Consumer<String> progress) {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(500);

    /// Writes the drive's content to an export, and switches the instance to it. libvirt also switches the
    /// definition, if that has the same source.
    void run(DomainDisk disk, String export) throws IOException, InterruptedException {
        String target = disk.target();
        String volume = ReadOnlyExports.volumeOf(export);
        Thread abort = Thread.ofPlatform().unstarted(() -> abortOnExit(target));
        Runtime.getRuntime().addShutdownHook(abort);
        try {
            String xml = disk.mirrorXml(export);
            String _ = virsh.runWithInput(
                    xml, "blockcopy", target, "--xml", "/dev/stdin", "--reuse-external", "--transient-job");
            while (!isMirrorReady(target, volume)) {
                String job = virsh.run("blockjob", target, "--raw");
                progress.accept("%s: copied %s"
                        .formatted(target, Units.percent(Virsh.number(job, "cur"), Virsh.number(job, "end"))));
                Time.sleep(POLL_INTERVAL);
            }
            String _ = virsh.run("blockjob", target, "--pivot");
        } finally {
            try {
                boolean _ = Runtime.getRuntime().removeShutdownHook(abort);
            } catch (IllegalStateException _) {
                // The hook is running.
            }
        }
        if (!virsh.live().disk(target).flatMap(DomainDisk::volume).equals(Optional.of(volume))) {
            throw new IOException(copyFailure(target));
        }
    }

    private boolean isMirrorReady(String target, String volume) throws IOException, InterruptedException {
        return virsh.live()
                .disk(target)
                .filter(it -> it.mirrorVolume().equals(Optional.of(volume)))
                .orElseThrow(() -> new IOException(copyFailure(target)))
                .isMirrorReady();
    }

    private static String copyFailure(String target) {
        return ("the copy of its disk %s has failed or was cancelled, and the domain keeps its original. Check `lockstep"
                        + " cluster status` and the domain's state, and run the command again")
                .formatted(target);
    }

    private void abortOnExit(String target) {
        try {
            String _ = virsh.run("blockjob", target, "--abort");
        } catch (IOException | InterruptedException _) {
            // The job has ended, or the next import ends it.
        }
    }
}
