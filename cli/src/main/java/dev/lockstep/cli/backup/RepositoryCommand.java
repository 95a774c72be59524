package dev.lockstep.cli.backup;

import dev.lockstep.backup.EncryptionKey;
import dev.lockstep.backup.Interruption;
import dev.lockstep.backup.Location;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.s3.S3Settings;
import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.Callable;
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
        return Location.parse(repo, Location.isS3(repo) ? S3Settings.fromEnvironment(System.getenv()) : null);
    }

    Repository open(Repository.Access access) throws IOException {
        return Repository.open(location(), access, key());
    }
}
