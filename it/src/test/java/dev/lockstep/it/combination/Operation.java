package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.DISCARD;
import static dev.lockstep.it.combination.Dimension.SECOND;
import static org.junit.jupiter.api.Assertions.assertTrue;

/// What the operator does while the guest runs.
enum Operation {
    CHECKPOINT,
    FAILOVER,
    SNAPSHOT,
    STREAM,
    COMMIT_ACTIVE,
    COMMIT_INTERMEDIATE,
    MIRROR_FULL,
    MIRROR_TOP,
    MIRROR_NONE,
    BACKUP_FULL,
    BACKUP_TOP,
    BACKUP_NONE,
    BACKUP_INCREMENTAL,
    BACKUP_BITMAP,
    DISK_MOVE,
    DISK_SNAPSHOT,
    DISK_MERGE,
    DISK_PULL,
    RESIZE,
    CONVERT,
    COPY;

    void apply(Stack stack) throws Exception {
        Jobs jobs = new Jobs(stack);
        String sync = Dimension.label(this).replaceFirst(".*-", "");
        switch (this) {
            case CHECKPOINT -> stack.checkpoint();
            case FAILOVER -> stack.failOver();
            case SNAPSHOT -> jobs.snapshot();
            case STREAM -> jobs.stream();
            case COMMIT_ACTIVE -> jobs.commitActive();
            case COMMIT_INTERMEDIATE -> jobs.commitIntermediate();
            case MIRROR_FULL, MIRROR_TOP, MIRROR_NONE -> jobs.mirror(sync);
            case BACKUP_FULL, BACKUP_TOP, BACKUP_NONE, BACKUP_INCREMENTAL, BACKUP_BITMAP -> jobs.backup(sync);
            case DISK_MOVE -> ((DiskStack) stack).move();
            case DISK_SNAPSHOT -> ((DiskStack) stack).snapshot();
            case DISK_MERGE -> ((DiskStack) stack).merge();
            case DISK_PULL -> ((DiskStack) stack).pull();
            case RESIZE -> stack.resize(stack.guest.model.size() + 4096 * stack.scenario.random.nextInt(1, 200));
            case CONVERT -> convert(stack.scenario, stack.guest);
            case COPY -> copy(stack.scenario, stack.guest);
        }
    }

    private static void convert(Scenario scenario, Guest source) throws Exception {
        Image target;
        if (scenario.random.nextInt(3) == 0) {
            target = usedTarget(scenario, source);
            Cli.run("img convert --force -n -W %s -f raw -O %s %s %s"
                    .formatted(Cli.SECRET, target.format(), source.uri, target.name()));
        } else {
            target = scenario.images.convert("-f raw " + source.uri, scenario.chosen.get(SECOND), source.model.size());
        }
        scenario.expect("the converted image", target, source.model.copy());
    }

    private static Image usedTarget(Scenario scenario, Guest source) throws Exception {
        return scenario.images.holding(
                scenario.chosen.get(SECOND), Guest.noise(scenario.random, source.model.size()), false);
    }

    /// Copies the guest's disk over an export that holds other data.
    private static void copy(Scenario scenario, Guest source) throws Exception {
        Image target = usedTarget(scenario, source);
        Server server = scenario.server("destination");
        server.start(
                false,
                "nbd -t -e 0 -k %s --monitor unix:%s %s %s"
                        .formatted(
                                server.exportSocket,
                                server.monitorSocket,
                                scenario.chosen.is(DISCARD, "unmap") ? "--discard=unmap" : "",
                                target.arguments()));
        Cli.run("copy --force %s %s".formatted(source.uri, server.uri("")));
        assertTrue(server.terminate(), "the destination's stop has failed");
        scenario.expect("the copy", target, source.model.copy());
    }
}
