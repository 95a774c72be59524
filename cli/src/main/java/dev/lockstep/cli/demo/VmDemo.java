package dev.lockstep.cli.demo;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/// The steps of `lockstep demo vm`: a protected guest survives the death of its host, and moves back.
final class VmDemo {
    private static final String NAME = "demo";

    /// How many counts are shown at each step; about one second.
    private static final int COUNTS = 20;

    private final DemoStage stage;
    private final String qemu;

    VmDemo(DemoStage stage, String qemu) {
        this.stage = stage;
        this.qemu = qemu;
    }

    void run() throws IOException, InterruptedException {
        CountingGuest.writeDisk(disk("a"));
        Files.write(disk("b"), new byte[(int) Files.size(disk("a"))]);
        stage.print("Two hosts, a and b, are simulated on this one.");
        stage.print("The guest counts, writes each count to its disk, and compares the disk with its memory.");
        DemoStage.Server first = start("a", "b");
        DemoStage.Server second = start("b", "a");
        command("failover", "a");
        command("status", "a", "--wait");

        int lost;
        try (CountingGuest.Console console = console("a")) {
            int count = watch(console, "a");
            stage.print("Host a dies: kill -9 %d ends its storage and its QEMU.".formatted(first.pid()));
            first.kill();
            lost = console.last(count);
        }
        stage.print("The last count on a was %d. This pair has no arbiter, so the operator confirms the loss."
                .formatted(lost));
        command("failover", "b");
        try (CountingGuest.Console console = console("b")) {
            int _ = watch(console, "b");
        }

        stage.print("Host a returns. The guest is protected again while it runs, and then moves back.");
        first = start("a", "b");
        command("status", "b", "--wait");
        command("switchover", "b");
        command("status", "a", "--wait");
        int last;
        try (CountingGuest.Console console = console("a")) {
            int _ = watch(console, "a");
            last = console.powerOff();
        }
        stage.print("The guest has powered off after count %d.".formatted(last));
        first.terminate();
        second.terminate();
        CountingGuest.checkDisk(disk("a"), last);
        if (Files.mismatch(disk("a"), disk("b")) >= 0) {
            throw new IOException("the disks of the two hosts differ");
        }
        stage.print(
                "OK: the guest never found its disk at odds with its memory, and both disks hold its last 16 counts.");
    }

    /// Shows that the guest counts on a host, and returns its last count.
    private int watch(CountingGuest.Console console, String host) throws IOException {
        int first = console.next();
        int count = first;
        while (count < first + COUNTS) {
            count = console.next();
        }
        stage.print("The guest counts on %s: %d, %d, ... %d.".formatted(host, first, first + 1, count));
        return count;
    }

    private DemoStage.Server start(String host, String peer) throws IOException, InterruptedException {
        Path config = stage.file(host + ".pair");
        Files.writeString(config, """
                name = %s
                disk = "%s"
                format = raw
                export = "%s"
                listen = "%s"
                monitor = "%s"
                peer = "%s"
                peer-monitor = "%s"
                run-dir = "%s"
                checkpoint-interval = 0.2
                heartbeat-timeout = 5
                """.formatted(
                        NAME,
                        disk(host),
                        socket(host, "nbd"),
                        socket(host, "link"),
                        socket(host, "qmp"),
                        socket(peer, "link"),
                        socket(peer, "qmp"),
                        stage.file(host)));
        List<String> arguments = new ArrayList<>(List.of("vm", "--config", config.toString(), "--", qemu));
        arguments.addAll(CountingGuest.machine());
        return stage.start(arguments.toArray(String[]::new)).server();
    }

    private void command(String name, String host, String... more) throws IOException, InterruptedException {
        List<String> arguments = new ArrayList<>(
                List.of("vm", name, "--config", stage.file(host + ".pair").toString()));
        arguments.addAll(List.of(more));
        stage.run(arguments.toArray(String[]::new));
    }

    private CountingGuest.Console console(String host) throws IOException {
        return new CountingGuest.Console(stage.file(host).resolve("console"));
    }

    private Path disk(String host) {
        return stage.file(host + ".raw");
    }

    private String socket(String host, String kind) {
        return "unix:" + stage.file(host + "." + kind);
    }
}
