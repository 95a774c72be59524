package dev.lockstep.cli.backup;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.img.Sizes;
import dev.lockstep.colo.Closing;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Takes one backup of a server's disks.
///
/// Each backup gets a new dirty bitmap, added just before its jobs start. The previous bitmap keeps
/// recording and is removed only after the manifest lists the new backup, so a run that fails or is
/// killed loses no marks.
///
/// The secondary of a pair gets a bitmap too. If the pair is in sync when the jobs start, that bitmap
/// also covers every later change, and the backup after a switchover or failover is incremental.
final class BackupRun {
    /// What the user asked for.
    ///
    /// @param disks the exports or nodes to back up; empty for all exports
    /// @param listen where the server connects to deliver the data
    /// @param speed the limit for each job in bytes per second, or 0
    record Request(List<String> disks, boolean full, Address listen, long speed) {}

    private final Repository repository;
    private final Server server;
    private final ServerObjects objects;
    private final Request request;
    private final Consumer<String> report;
    private final String bitmap;

    /// @param report receives progress, and the reason for a full backup
    BackupRun(Repository repository, Server server, Request request, Consumer<String> report) {
        this.repository = repository;
        this.server = server;
        this.request = request;
        this.report = report;
        objects = new ServerObjects(server, repository.manifest());
        bitmap = objects.prefix() + repository.manifest().nextId() + "-"
                + UUID.randomUUID().toString().substring(0, 8);
    }

    /// Returns the status of the server's pair, or null if the server is not a node of a pair.
    static @Nullable JsonNode pairStatus(Server server) throws IOException, InterruptedException {
        List<String> commands = server.query("query-commands").findValuesAsText("name");
        if (!commands.contains("blockdev-backup")) {
            throw new IOException(
                    "this server cannot run backup jobs; use the monitor of `lockstep nbd`, `lockstep daemon` or a pair");
        }
        return commands.contains("colo-status") ? server.query("colo-status") : null;
    }

    /// Takes the backup, and returns it once the manifest lists it durably.
    Manifest.Backup run() throws IOException, InterruptedException {
        JsonNode pair = pairStatus(server);
        if (pair != null && !request.disks().isEmpty()) {
            throw new IOException("all disks of a pair are backed up together; leave out --disk");
        }
        repository.deleteUnlisted();
        objects.removeJobs();
        Map<String, JsonNode> nodes = server.nodes();
        List<Source> sources = pair == null
                ? Source.ofExports(server.query("query-block-exports"), nodes, request.disks())
                : List.of(Source.ofPair(pair, nodes));
        List<BackupPlan> plans = sources.stream()
                .map(source -> request.full()
                        ? BackupPlan.full(source, "--full was given")
                        : BackupPlan.of(source, repository, nodes))
                .toList();
        plans.stream()
                .map(BackupPlan::fullReason)
                .filter(Objects::nonNull)
                .forEach(reason -> report.accept("full backup: " + reason));
        try (Server peer = pair == null ? null : preparePeer(pair, sources.getFirst())) {
            try {
                return copyAndCommit(plans, peer == null ? null : pair);
            } finally {
                cleanUp(peer);
            }
        }
    }

    /// Adds the new bitmap on the secondary. Returns its monitor, or null if that was not possible.
    private @Nullable Server preparePeer(JsonNode pair, Source source) throws InterruptedException {
        Server peer = null;
        try {
            if (!isInSync(pair, pair)) {
                throw new IOException("the pair is not in sync");
            }
            peer = server.connectPeer(Address.parse(pair.at("/peer/address").asText()));
            if (!peer.query("colo-status").path("generation").equals(pair.path("generation"))) {
                throw new IOException(
                        "another node answers at " + pair.at("/peer/address").asText());
            }
            for (Source.Part part : source.parts()) {
                new ServerObjects(peer, objects.prefix()).addBitmap(part.peerNode(), peerBitmap());
            }
            return peer;
        } catch (IOException | IllegalArgumentException e) {
            if (peer != null) {
                peer.close();
            }
            report.accept("warning: cannot add a dirty bitmap on the secondary (%s), so a backup there will be full"
                    .formatted(e.getMessage()));
            return null;
        }
    }

    private String peerBitmap() {
        return bitmap + "-peer";
    }

    private static boolean isInSync(JsonNode before, JsonNode now) {
        return now.path("state").asText().equals("running")
                && now.path("inSync").asBoolean()
                && now.path("generation").equals(before.path("generation"));
    }

    /// @param pair the pair's earlier status if its secondary has the new bitmap, else null
    private Manifest.Backup copyAndCommit(List<BackupPlan> plans, @Nullable JsonNode pair)
            throws IOException, InterruptedException {
        int id = repository.manifest().nextId();
        List<String> bitmaps = new ArrayList<>(List.of(bitmap));
        Instant time;
        try (Closing images = new Closing();
                TargetServer targets = new TargetServer(request.listen())) {
            ArrayNode actions = Json.array();
            for (BackupPlan plan : plans) {
                String name = objects.prefix() + plans.indexOf(plan);
                addTarget(name, targets.export(plan.source(), createImages(id, plan, images)));
                addActions(actions, name, plan);
            }
            server.execute("transaction", Json.object().set("actions", actions));
            time = Instant.now().truncatedTo(ChronoUnit.SECONDS);
            if (pair != null && isInSync(pair, server.query("colo-status"))) {
                bitmaps.add(peerBitmap());
            }
            awaitJobs(plans.size());
            objects.removeJobs();
        }
        List<Manifest.Disk> disks = new ArrayList<>();
        Map<String, Manifest.Image> written = new HashMap<>();
        for (BackupPlan plan : plans) {
            for (Source.Part part : plan.source().parts()) {
                String file = Manifest.fileName(id, part.name());
                disks.add(new Manifest.Disk(part.name(), part.sizeBytes(), file, bitmaps));
                written.put(
                        file,
                        repository.describe(
                                file, plan.backing(plan.source().parts().indexOf(part))));
            }
        }
        List<Manifest.Backup> backups = new ArrayList<>(repository.manifest().backups());
        backups.add(new Manifest.Backup(id, time.toString(), disks));
        repository.commit(repository.manifest().with(backups, written));
        return backups.getLast();
    }

    /// Creates the image and the new bitmap of each part.
    private List<Gate> createImages(int id, BackupPlan plan, Closing images) throws IOException, InterruptedException {
        List<Gate> gates = new ArrayList<>();
        for (Source.Part part : plan.source().parts()) {
            gates.add(images.add(repository.createImage(
                            Manifest.fileName(id, part.name()), part.sizeBytes(), plan.backing(gates.size())))
                    .disk());
            String notPersistent = objects.addBitmap(part.node(), bitmap);
            if (notPersistent != null) {
                report.accept("warning: the first backup of %s after a restart of the server will be full: %s"
                        .formatted(part.name(), notPersistent));
            }
        }
        return gates;
    }

    private void addTarget(String name, ObjectNode options) throws IOException, InterruptedException {
        try {
            server.execute("blockdev-add", options.put("node-name", name));
        } catch (QmpException e) {
            throw new IOException(
                    "the server cannot connect to this command: %s. If it runs on another host or in a container, pass --listen with an address that it can reach"
                            .formatted(e.description()),
                    e);
        }
    }

    private void addActions(ArrayNode actions, String name, BackupPlan plan) {
        Source source = plan.source();
        ObjectNode job = Json.object()
                .put("job-id", name)
                .put("device", source.node())
                .put("target", name)
                .put("speed", request.speed())
                .put("auto-dismiss", false)
                .put("sync", "full");
        if (!plan.bases().isEmpty()) {
            // The job reads a temporary copy, which also joins the bitmaps of a pair's disks.
            String joined = bitmap + "-job";
            addAction(
                    actions,
                    "block-dirty-bitmap-add",
                    ServerObjects.bitmap(source.node(), joined).put("disabled", true));
            ObjectNode merge = Json.object().put("node", source.node()).put("target", joined);
            ArrayNode sources = merge.putArray("bitmaps");
            for (Source.Part part : source.parts()) {
                ObjectNode marks = ServerObjects.bitmap(
                        part.node(), plan.bases().get(sources.size()).bitmap());
                sources.add(part.sizeBytes() == source.sizeBytes() ? marks : marks.put("offset", part.offset()));
            }
            addAction(actions, "block-dirty-bitmap-merge", merge);
            job.put("sync", "bitmap").put("bitmap", joined).put("bitmap-mode", "never");
        }
        addAction(actions, "blockdev-backup", job);
    }

    private static void addAction(ArrayNode actions, String type, ObjectNode data) {
        actions.addObject().put("type", type).set("data", data);
    }

    private void awaitJobs(int count) throws IOException, InterruptedException {
        long started = System.nanoTime();
        long reported = -1;
        while (true) {
            List<JsonNode> jobs = objects.jobs();
            for (JsonNode job : jobs) {
                if (job.has("error")) {
                    throw failure(job.path("error").asText());
                }
            }
            if (jobs.size() != count) {
                throw failure("another client of the monitor dismissed its job");
            }
            long done = jobs.stream()
                    .mapToLong(job -> job.path("current-progress").asLong())
                    .sum();
            long total = jobs.stream()
                    .mapToLong(job -> job.path("total-progress").asLong())
                    .sum();
            boolean concluded =
                    jobs.stream().allMatch(job -> job.path("status").asText().equals("concluded"));
            long percent = concluded ? 100 : Math.min(99, 100 * done / Math.max(1, total));
            if (percent != reported) {
                reported = percent;
                report.accept(progress(percent, done, total, System.nanoTime() - started));
            }
            if (concluded) {
                return;
            }
            server.awaitChange();
        }
    }

    private static IOException failure(String cause) {
        return new IOException(
                "the backup failed: %s. Earlier backups are intact; correct this and run it again".formatted(cause));
    }

    /// Formats `42 %, 4.2 GiB of 10 GiB, 210 MiB/s, 0:28 left`.
    private static String progress(long percent, long done, long total, long nanos) {
        String amount = "%d %%, %s of %s".formatted(percent, Sizes.human(done), Sizes.human(total));
        long rate = nanos < 1_000_000_000 ? 0 : (long) (done * 1e9 / nanos);
        long left = (total - done) / Math.max(1, rate);
        return rate == 0 ? amount : "%s, %s/s, %d:%02d left".formatted(amount, Sizes.human(rate), left / 60, left % 60);
    }

    /// Removes what is no longer needed, after success or failure. The next run repeats a step that fails.
    private void cleanUp(@Nullable Server peer) throws InterruptedException {
        try {
            // This also rereads the manifest, which decides which bitmaps stay.
            repository.deleteUnlisted();
            objects.removeJobs();
            objects.removeUnusedBitmaps(repository.manifest());
            if (peer != null) {
                new ServerObjects(peer, objects.prefix()).removeUnusedBitmaps(repository.manifest());
            }
        } catch (IOException e) {
            report.accept("warning: cannot clean up (%s); the next run will".formatted(Failure.sentence(e)));
        }
    }
}
