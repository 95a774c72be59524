package dev.lockstep.backup;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.s3.S3Settings;
import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// The settings and limits of S3, without a server.
class S3SettingsTest {
    @TempDir
    Path home;

    @ParameterizedTest
    @ValueSource(strings = {"UTF-8", "UTF-16"})
    void a_profile_is_read_from_the_usual_files_and_variables_override_it(String charset) throws IOException {
        Path aws = Files.createDirectory(home.resolve(".aws"));
        Files.writeString(
                aws.resolve("credentials"),
                "# keys\r\n[default]\r\naws_access_key_id=other\r\n[site]\r\nAWS_ACCESS_KEY_ID = id\r\naws_secret_access_key = 'a=b#c' \r\n  # rotated in May\r\n",
                Charset.forName(charset));
        Files.writeString(
                aws.resolve("config"),
                "[profile site]\nregion = eu-1 ; near\nservices = own\nca_bundle = ~/ca\n[services own]\nsqs =\n  endpoint_url = x\ns3 =\n  endpoint_url = https://localhost:443/\nsns =\n  endpoint_url = https://other.test\n");
        Files.writeString(home.resolve("ca"), "pem");
        Map<String, String> variables = new HashMap<>(Map.of("HOME", home.toString(), "AWS_PROFILE", "site"));
        S3Settings settings = S3Settings.fromEnvironment(variables);
        assertEquals(new S3Settings("https://localhost:443/", "eu-1", "id", "a=b#c", null, "pem", null), settings);

        assertEquals("https://localhost/b", settings.url("b"));
        assertEquals("https://localhost:443/ in eu-1", settings.toString());

        variables.putAll(Map.of("AWS_REGION", "eu-2", "AWS_ACCESS_KEY_ID", "exported"));
        assertFails("there are no S3 credentials", variables);
        variables.put("AWS_SECRET_ACCESS_KEY", "s");
        assertEquals(
                new S3Settings("https://localhost:443/", "eu-2", "exported", "s", null, "pem", null),
                S3Settings.fromEnvironment(variables));
        variables.put("AWS_ENDPOINT_URL", "https://id:hidden@localhost");
        assertFails("must be a URL", variables);
        variables.put("AWS_PROFILE", "absent");
        assertFails("cannot find the profile [absent]", variables);
        Files.writeString(aws.resolve("credentials"), "[site]\nhidden\n");
        assertFails("KEY = VALUE", variables);
    }

    @Test
    void an_endpoint_without_indentation_in_a_services_section_is_ignored() throws IOException {
        Files.writeString(
                Files.createDirectory(home.resolve(".aws")).resolve("config"),
                "[default]\nendpoint_url = https://s3.test\nservices = own\n[services own]\nsns =\nendpoint_url = https://other.test\n");
        Map<String, String> variables =
                Map.of("HOME", home.toString(), "AWS_ACCESS_KEY_ID", "id", "AWS_SECRET_ACCESS_KEY", "s");
        assertEquals("https://s3.test", S3Settings.fromEnvironment(variables).endpoint());
    }

    @Test
    void the_addressing_style_applies_to_any_endpoint() throws IOException {
        Path config = Files.writeString(home.resolve("config"), "[default]\ns3 =\n  addressing_style = Virtual\n");
        Map<String, String> variables = new HashMap<>(Map.of(
                "HOME",
                home.toString(),
                "AWS_CONFIG_FILE",
                config.toString(),
                "AWS_ACCESS_KEY_ID",
                "id",
                "AWS_SECRET_ACCESS_KEY",
                "s"));
        variables.put("AWS_ENDPOINT_URL", "http://s3.test:9000/");
        assertEquals(
                "http://b.s3.test:9000", S3Settings.fromEnvironment(variables).url("b"));
        variables.put("AWS_ENDPOINT_URL", "http://127.0.0.1:9000");
        assertFails("needs an endpoint with a host name", variables);
        variables.putAll(Map.of("AWS_ENDPOINT_URL", "", "AWS_S3_ADDRESSING_STYLE", "path"));
        assertEquals(
                "https://s3.us-east-1.amazonaws.com/b",
                S3Settings.fromEnvironment(variables).url("b"));
        variables.put("AWS_S3_ADDRESSING_STYLE", "dns");
        assertFails("must be auto, path or virtual", variables);
    }

    private static void assertFails(String message, Map<String, String> variables) {
        String error = assertThrows(IOException.class, () -> S3Settings.fromEnvironment(variables))
                .toString();
        assertTrue(error.contains(message) && !error.contains("hidden"), error);
    }

    @Test
    void locations_are_checked() throws IOException {
        S3Settings settings = new S3Settings(null, "eu-west-1", "id", "secret", null, null, null);
        assertEquals("https://b-1.s3.eu-west-1.amazonaws.com", settings.url("b-1"));
        assertEquals("https://s3.eu-west-1.amazonaws.com/b.1", settings.url("b.1"));
        assertEquals(
                "s3://abc/guests/vm1",
                Location.parse("s3://abc/", settings).child("guests/vm1").toString());
        for (String text : List.of(
                "",
                "s3://",
                "s3:/abc",
                "S3://abc",
                "s3://ABC",
                "s3://abc//x",
                "s3://abc/../x",
                "gs://abc",
                "s3://id:key@abc")) {
            assertThrows(IOException.class, () -> Location.parse(text, settings), text);
        }
    }

    @Test
    void parts_stay_within_the_limits_of_s3() {
        for (long disk = 1; disk <= 32L << 40; disk *= 2) {
            long part = S3Upload.partBytes(ImageLayout.bytesMax(disk));
            assertTrue(part >= 5 << 20 && part <= 5L << 30 && part * 10_000 >= ImageLayout.bytesMax(disk), "" + disk);
        }
    }
}
