package dev.lockstep.cluster.backup;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.s3.S3Settings;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.cluster.schedule.Target;
import java.io.IOException;
import java.net.URLEncoder;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Where a schedule's backups go, with the secrets that this needs. It never enters the catalog or a log.
///
///     manifest.json    an empty repository, which shows that the file system is mounted
///     scheduled        an empty file, which shows that backups are expected here
///     guests/NAME/     the repository of a guest
///     volumes/NAME/    the repository of a volume
///
/// @param repo an absolute path, or `s3://BUCKET/PREFIX`
/// @param key the contents of the key file in Base64; null if the backups are not encrypted
public record Destination(
        String repo, @Nullable S3Settings s3, @Nullable String key) {
    public Destination {
        Objects.requireNonNull(repo);
    }

    /// Returns the repository of a volume or a guest below the location of a schedule.
    public static Location of(Location root, Target subject) throws IOException {
        return root.child(path(subject));
    }

    static String path(Target subject) {
        String name = URLEncoder.encode(subject.name(), UTF_8).replaceFirst("^\\.", "%2E");
        return subject.type() + "s/" + name;
    }

    Location root() throws IOException {
        if (!Location.isS3(repo) && !repo.startsWith("/")) {
            throw new IOException("the repository %s needs an absolute path".formatted(repo));
        }
        return Location.parse(repo, s3);
    }

    /// Opens the repository of a volume or a guest, and creates it for [Repository.Access#CREATE].
    Repository open(Target subject, Repository.Access access) throws IOException {
        return Repository.open(locate(subject), access, encryptionKey());
    }

    /// Returns the repository of a volume or a guest, and throws if the location is not mounted.
    Location locate(Target subject) throws IOException {
        if (!Repository.exists(root())) {
            throw new IOException(
                    "%s has no manifest.json; mount its file system, or set the schedule again".formatted(repo));
        }
        return of(root(), subject);
    }

    /// Whether a volume or a guest may have a repository here; for [Target#ALL], whether any may.
    boolean hasRepository(Target target) {
        try {
            Location root = root();
            return target.equals(Target.ALL)
                    ? !root.repositories().equals(List.of(root))
                    : Repository.exists(of(root, target));
        } catch (IOException _) {
            // Its runs report the damage.
            return true;
        }
    }

    /// Rejects a key, or the lack of one, that does not fit the encrypted backups of these volumes and guests.
    ///
    /// @param all whether the schedule covers later ones too. If no present one has encrypted backups, the key
    ///     must then fit one of the location's other encrypted repositories
    void checkKey(String cluster, List<Target> subjects, boolean all) throws IOException, InterruptedException {
        boolean fits = false;
        for (Target subject : subjects) {
            fits |= unlocks(cluster, of(root(), subject));
        }
        IOException rejection = null;
        for (Location other : all && !fits ? root().repositories() : List.<Location>of()) {
            try {
                if (unlocks(cluster, other)) {
                    return;
                }
            } catch (IOException e) {
                rejection = e;
            }
        }
        if (rejection != null) {
            throw rejection;
        }
    }

    /// Returns whether a repository has encrypted images, and throws if the key does not fit them.
    private boolean unlocks(String cluster, Location location) throws IOException, InterruptedException {
        try {
            if (Repository.readManifest(location).encryptedImages(cluster).isEmpty()) {
                return false;
            }
        } catch (IOException _) {
            // It does not exist yet, or its runs will report the damage. That must not keep the others from being
            // backed up.
            return false;
        }
        if (key == null) {
            throw new IOException(
                    "%s is encrypted; pass its --key-file, or choose another location".formatted(location));
        }
        try (Repository repository = Repository.open(location, Repository.Access.READ, encryptionKey())) {
            repository.checkKey(repository.manifest().encryptedImages(cluster));
            return true;
        } catch (IOException e) {
            throw new IOException("%s: %s".formatted(location, e.getMessage()), e);
        }
    }

    @Nullable
    EncryptionKey encryptionKey() throws IOException {
        return key == null ? null : new EncryptionKey(Base64.getDecoder().decode(key), "of the schedule");
    }

    @Override
    public String toString() {
        return repo;
    }
}
