package dev.lockstep.backup.s3;

import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import software.amazon.awssdk.profiles.Profile;
import software.amazon.awssdk.profiles.ProfileFile;

/// The variables of the AWS tools, and the selected profile in their configuration and credentials files.
final class AwsProfile {
    private static final String CONFIG = "AWS_CONFIG_FILE";
    private static final String CREDENTIALS = "AWS_SHARED_CREDENTIALS_FILE";

    private final Map<String, String> variables;
    private final String name;
    private final Path credentialsFile;

    /// A key below `s3 =` is named `s3.KEY`. As in the AWS CLI, the case of a key is ignored.
    private final Map<String, String> settings = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);

    AwsProfile(Map<String, String> variables) throws IOException {
        this.variables = variables;
        name = Objects.requireNonNullElse(variable("AWS_PROFILE"), "default");
        credentialsFile = path(Objects.requireNonNullElse(variable(CREDENTIALS), "~/.aws/credentials"));
        Path configFile = path(Objects.requireNonNullElse(variable(CONFIG), "~/.aws/config"));
        // A file must exist only if its variable is set.
        if (variable(CONFIG) != null || Files.exists(configFile)) {
            read(configFile, ProfileFile.Type.CONFIGURATION);
        }
        if (variable(CREDENTIALS) != null || Files.exists(credentialsFile)) {
            read(credentialsFile, ProfileFile.Type.CREDENTIALS);
        }
        // The SDK keeps quotes, which are never part of a key, a region or a URL.
        settings.replaceAll((_, value) -> TextFile.strip(value).replaceFirst("^([\"'])(.*)\\1$", "$2"));
        settings.values().removeIf(String::isEmpty);
        if (settings.isEmpty() && variable("AWS_PROFILE") != null) {
            throw new IOException("cannot find %s. Add it, or correct AWS_PROFILE".formatted(describe()));
        }
    }

    /// Adds the profile's settings in a file, and those of its `services` section. Errors do not quote the line, which
    /// may hold a secret.
    private void read(Path file, ProfileFile.Type type) throws IOException {
        TextFile text = TextFile.read(file);
        // Rejects a wrong encoding, except in comments.
        var _ = text.statements("#", ";");
        // The AWS CLI ignores an indented comment, which the SDK would append to the value above it.
        String content = text.lenientText().replaceAll("(?dm)^\\h+[#;].*", "");
        try {
            ProfileFile parsed =
                    ProfileFile.builder().type(type).content(content).build();
            parsed.profile(name).map(Profile::properties).ifPresent(settings::putAll);
            parsed.getSection("services", settings.getOrDefault("services", "")).ifPresent(this::addS3Settings);
        } catch (IllegalArgumentException | IndexOutOfBoundsException e) {
            throw new IOException(
                    "cannot read %s: %s. Write [PROFILE], followed by lines of the form KEY = VALUE without indentation"
                            .formatted(file, e.getMessage()),
                    e);
        }
    }

    /// Any other key may belong to another service, even if it has lost its indentation.
    private void addS3Settings(Profile services) {
        services.properties().forEach((key, value) -> {
            if (key.startsWith("s3.")) {
                settings.put(key, value);
            }
        });
    }

    String describe() {
        return "the profile [%s] of %s".formatted(name, credentialsFile);
    }

    /// Returns a variable, or null if it is unset or blank.
    @Nullable
    String variable(String variable) {
        String value = TextFile.strip(variables.getOrDefault(variable, ""));
        return value.isEmpty() ? null : value;
    }

    /// Returns a setting of the profile. One that is specific to S3 takes precedence.
    @Nullable
    String setting(String key) {
        return settings.getOrDefault("s3." + key, settings.get(key));
    }

    /// Returns the first of these variables that is set, or else a setting of the profile.
    @Nullable
    String value(String key, String... overriding) {
        return Stream.of(overriding)
                .map(this::variable)
                .filter(Objects::nonNull)
                .findFirst()
                .orElse(setting(key));
    }

    /// Expands `~/`.
    Path path(String file) {
        return file.startsWith("~/")
                ? Path.of(
                        Objects.requireNonNullElse(variable("HOME"), System.getProperty("user.home")),
                        file.substring(2))
                : Path.of(file);
    }
}
