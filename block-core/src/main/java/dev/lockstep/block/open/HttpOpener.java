package dev.lockstep.block.open;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNullElse;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.Urls;
import dev.lockstep.block.http.HttpDevice;
import dev.lockstep.block.http.HttpEndpoint;
import dev.lockstep.block.http.TrustedAuthorities;
import java.net.URI;
import java.util.HashMap;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The drivers `http` and `https`. `docs/http.md` lists their options.
record HttpOpener(String scheme, Secrets secrets) implements Opener {
    @Override
    public Opening read(NodeOptions options) throws BlockException {
        URI url = NamePolicy.withCredentials(StoredNames.restore(options.text("url")));
        if (!scheme.equalsIgnoreCase(url.getScheme())) {
            throw options.invalid("'%s' must begin with %s://".formatted(options.whole("url"), scheme));
        }
        long readahead = options.bytes("readahead", Long.MAX_VALUE);
        int timeout = (int) options.number("timeout", 1, 10_000, 5);
        int delay = (int) options.number("reconnect-delay", 0, Integer.MAX_VALUE, 30);
        boolean verifies = scheme.equals("http") || options.bool("sslverify", true);
        var trust = new TrustedAuthorities(verifies, verifies ? options.textOrNull("cainfo") : null);
        Map<String, String> credentials = credentials(options, url);
        return () -> {
            if (!options.common().readOnly()) {
                throw new BlockException(
                        BlockException.Kind.READ_ONLY,
                        "cannot write to %s: HTTP is read-only. Pass -r or read-only=on, or create an overlay"
                                .formatted(url));
            }
            return new HttpDevice(new HttpEndpoint(url, credentials, trust, timeout, delay), readahead);
        };
    }

    private Map<String, String> credentials(NodeOptions options, URI url) throws BlockException {
        Map<String, String> headers = new HashMap<>();
        String[] inUrl = Urls.login(url).split(":", 2);
        String login = requireNonNullElse(options.textOrNull("username"), inUrl[0]) + ":"
                + requireNonNullElse(secret(options, "password-secret"), inUrl.length > 1 ? inUrl[1] : "");
        if (!login.equals(":")) {
            headers.put("Authorization", HttpEndpoint.basicAuthorization(login));
        }
        String cookie = options.has("cookie") ? options.text("cookie") : secret(options, "cookie-secret");
        if (cookie != null) {
            if ((options.has("cookie") && options.has("cookie-secret"))
                    || !cookie.strip().matches("\\P{Cntrl}*")) {
                throw options.invalid("give the cookies as one line, in either 'cookie' or 'cookie-secret'");
            }
            headers.put("Cookie", cookie.strip());
        }
        return headers;
    }

    private @Nullable String secret(NodeOptions options, String key) throws BlockException {
        String id = options.textOrNull(key);
        byte[] found = id == null ? null : secrets.find(id);
        if (id != null && found == null) {
            throw options.invalid("there is no secret '%s'".formatted(id));
        }
        return found == null ? null : new String(found, UTF_8);
    }
}
