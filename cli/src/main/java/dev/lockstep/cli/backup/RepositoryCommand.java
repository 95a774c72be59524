package dev.lockstep.cli.backup;

import dev.lockstep.backup.Interruption;
import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.cli.common.Failure;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// A subcommand of `lockstep backup`. A signal interrupts it, and the process exits once it has cleaned up.
abstract class RepositoryCommand implements Callable<Integer> {
    @Option(
            names = "--repo",
            required = true,
            paramLabel = "LOCATION",
            description =
                    "The directory of the backups, or s3://BUCKET/PREFIX with the settings of the AWS_* variables and files.")
    @SuppressWarnings("NullAway.Init")
    String repo;

    /// A subcommand that opens images.
    abstract static class WithKey extends RepositoryCommand {
        @Option(names = "--key-file", paramLabel = "FILE", description = "The key of an encrypted repository.")
        @Nullable
        Path keyFile;

        @Override
        @Nullable
        EncryptionKey key() throws IOException {
            return keyFile == null ? null : new EncryptionKey(keyFile);
        }
    }

    @Override
    public Integer call() throws IOException, InterruptedException {
        try (Interruption _ = new Interruption()) {
            execute();
        }
        return 0;
    }

    abstract void execute() throws IOException, InterruptedException;

    @Nullable
    EncryptionKey key() throws IOException {
        return null;
    }

    Location location() throws IOException {
        return Location.fromEnvironment(repo, System.getenv());
    }

    Repository open(Repository.Access access) throws IOException {
        return Repository.open(location(), access, key());
    }

    /// The part of a command that concerns one repository.
    interface Step {
        void run(Location repository) throws IOException, InterruptedException;
    }

    /// Returns the repositories of the location. That of a cluster's schedule has one for each guest and volume.
    List<Location> repositories() throws IOException {
        Location root = location();
        List<Location> all;
        try {
            all = new ArrayList<>(root.repositories());
        } catch (IOException e) {
            // A repository with backups of its own can be read without the right to list.
            if (Repository.readManifest(root).backups().isEmpty()) {
                throw e;
            }
            System.err.println("warning: repositories below %s are left out: %s".formatted(root, Failure.sentence(e)));
            return List.of(root);
        }
        if (all.size() > 1 && isEmpty(root)) {
            all.remove(root);
        }
        return all;
    }

    List<Manifest> readableManifests() throws IOException {
        List<Manifest> manifests = new ArrayList<>();
        for (Location repository : repositories()) {
            try {
                manifests.add(Repository.readManifest(repository));
            } catch (IOException _) {
                // The command reports this if it opens the repository.
            }
        }
        return manifests;
    }

    private static boolean isEmpty(Location repository) {
        try {
            return Repository.readManifest(repository).backups().isEmpty();
        } catch (IOException _) {
            // The command reports this when it opens the repository.
            return false;
        }
    }

    /// Runs a step for every repository, and then throws if it has failed for any.
    ///
    /// @param headings whether to print the name of each repository below the location
    void forEachRepository(boolean headings, Step step) throws IOException, InterruptedException {
        String root = location().toString();
        List<IOException> failures = new ArrayList<>();
        for (Location repository : repositories()) {
            if (headings && !repository.toString().equals(root)) {
                System.out.println(repository + ":");
            }
            try {
                step.run(repository);
            } catch (IOException e) {
                Interruption.check();
                failures.add(e);
            }
        }
        if (!failures.isEmpty()) {
            throw failures.size() == 1
                    ? failures.getFirst()
                    : new IOException(failures.stream().map(Failure::sentence).collect(Collectors.joining("; ")));
        }
    }

    /// Finds the backup that `--at`, `--disk` and `--from-cluster` select.
    BackupList.Match find(@Nullable String at, @Nullable String disk, OriginOption origin)
            throws IOException, InterruptedException {
        // An ID names one backup, whoever wrote it. A time must not lead to the data of another cluster.
        Map<Location, Manifest> candidates = new LinkedHashMap<>();
        for (Location repository : repositories()) {
            candidates.put(
                    repository,
                    Repository.readManifest(repository)
                            .only(BackupList.matcher(BackupList.isId(at) ? at : null, disk)));
        }
        UnaryOperator<Manifest> limit = origin.forReading(List.copyOf(candidates.values()));
        candidates.replaceAll((_, manifest) -> limit.apply(manifest).only(BackupList.matcher(at)));
        return BackupList.locate(candidates, at, disk);
    }
}
