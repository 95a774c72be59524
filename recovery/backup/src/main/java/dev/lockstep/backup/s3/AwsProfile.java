package dev.lockstep.backup.s3;

import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The variables of the AWS tools, and the selected profile in their configuration and credentials files.
final class AwsProfile {
    private final Map<String, String> variables;
    private final String name;
    private final Path credentialsFile;
    private final Map<String, String> settings = new HashMap<>();

    AwsProfile(Map<String, String> variables) throws IOException {
        this.variables = variables;
        name = Objects.requireNonNullElse(variable("AWS_PROFILE"), "default");
        credentialsFile =
                path(Objects.requireNonNullElse(variable("AWS_SHARED_CREDENTIALS_FILE"), "~/.aws/credentials"));
        Map<String, Map<String, String>> config =
                read("AWS_CONFIG_FILE", path(Objects.requireNonNullElse(variable("AWS_CONFIG_FILE"), "~/.aws/config")));
        settings.putAll(config.getOrDefault("profile " + name, config.getOrDefault(name, Map.of())));
        settings.putAll(read("AWS_SHARED_CREDENTIALS_FILE", credentialsFile).getOrDefault(name, Map.of()));
        if (settings.isEmpty() && variable("AWS_PROFILE") != null) {
            throw new IOException("cannot find %s. Add it, or correct AWS_PROFILE".formatted(describe()));
        }
        settings.putAll(config.getOrDefault("services " + settings.get("services"), Map.of()));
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

    /// Returns the settings by section. An indented key below `s3 =` is named `s3.KEY`. Errors do not quote the line,
    /// which may hold a secret.
    ///
    /// @param variable if it is set, the file must exist
    private Map<String, Map<String, String>> read(String variable, Path file) throws IOException {
        Map<String, Map<String, String>> sections = new HashMap<>();
        if (variable(variable) == null && !Files.exists(file)) {
            return sections;
        }
        Map<String, String> section = null;
        String parent = "";
        for (TextFile.Line line : TextFile.read(file).lines()) {
            String text = TextFile.strip(line.text()).replaceFirst("(^|\\s+)[#;].*", "");
            if (text.isEmpty()) {
                continue;
            }
            line.requireDecoded();
            parent = Character.isWhitespace(line.text().charAt(0)) ? parent : "";
            int equals = text.indexOf('=');
            if (text.startsWith("[") && text.endsWith("]")) {
                section = sections.computeIfAbsent(
                        TextFile.strip(text.substring(1, text.length() - 1)).replaceAll("\\s+", " "),
                        _ -> new HashMap<>());
            } else if (equals < 1 || section == null) {
                throw line.error("expected [PROFILE], followed by lines of the form KEY = VALUE");
            } else {
                String key = TextFile.strip(text.substring(0, equals)).toLowerCase(Locale.ROOT);
                String value = TextFile.straightenQuotes(TextFile.strip(text.substring(equals + 1)))
                        .replaceFirst("^([\"'])(.*)\\1$", "$2");
                if (!value.isEmpty()) {
                    section.put(parent + key, value);
                } else if (parent.isEmpty()) {
                    parent = key + ".";
                }
            }
        }
        return sections;
    }
}
