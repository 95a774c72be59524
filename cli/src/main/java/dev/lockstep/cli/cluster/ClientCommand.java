package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;
import tools.jackson.databind.JsonNode;

/// A command that calls the service of a host.
abstract class ClientCommand implements Callable<Integer> {

    @Mixin
    private ClusterOption cluster = new ClusterOption();

    @Option(names = "--json", description = "Print the result as JSON.")
    private boolean json;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    private String lastProgress = "";

    abstract void run(ClusterClient client) throws IOException, InterruptedException;

    @Override
    public final Integer call() throws IOException, InterruptedException {
        try (ClusterClient client = connect()) {
            run(client);
        }
        return 0;
    }

    final ClusterClient connect() throws IOException, InterruptedException {
        return cluster.client();
    }

    /// Returns the cluster's status, and prints a warning if it may be out of date.
    final ClusterStatus statusForList(ClusterClient client) throws IOException, InterruptedException {
        ClusterStatus status = client.status();
        if (status.fault() != null) {
            printProgress("warning: the list may be out of date: " + status.fault());
        }
        return status;
    }

    final boolean isJson() {
        return json;
    }

    /// Prints the result in the chosen form.
    final void print(JsonNode result, String text) {
        System.out.println(json ? result.toPrettyString() : text);
    }

    final void print(VolumeStatus volume) {
        print(RecordJson.tree(volume), StatusText.of(volume));
    }

    /// Prints a line on standard error, unless it repeats the last one.
    final void printProgress(String line) {
        if (!line.equals(lastProgress)) {
            System.err.println(spec.qualifiedName() + ": " + line);
            lastProgress = line;
        }
    }

    /// Prints the progress of work until it is complete. The cluster continues it if this process ends.
    final void await(Task.Work<String> work) throws IOException, InterruptedException {
        Waiting.until(work, this::printProgress);
    }

    /// Prints a volume.
    ///
    /// @param waits whether to wait first until a change of its replicas is complete
    final void printVolume(ClusterClient client, String name, boolean waits) throws IOException, InterruptedException {
        if (waits) {
            new Waiting(client, this::printProgress).untilChanged(name);
        }
        print(client.volume(name));
    }
}
