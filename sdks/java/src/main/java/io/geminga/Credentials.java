package io.geminga;

import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import io.grpc.ChannelCredentials;
import io.grpc.TlsChannelCredentials;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.TrustManagerFactory;

/** Reads token, certificate and key files. No error repeats their content. */
final class Credentials {
    private static final int FILE_BYTES_MAX = 1 << 20;
    private static final Pattern TOKEN = Pattern.compile("[!-~]{1,12288}");
    private static final Pattern PEM = Pattern.compile("-----BEGIN ([A-Z ]+)-----([A-Za-z0-9+/=\\s]+)-----END");

    private Credentials() {}

    static String token(String text) {
        if (!TOKEN.matcher(text.strip()).matches()) throw new IllegalArgumentException("the token is invalid: it must be one word of at most 12 KiB");
        return text.strip();
    }

    /** Reads now, and again on use after a second. A file that is being replaced leaves the last good value. */
    static <T> Supplier<T> refreshed(Supplier<T> read) {
        return new Supplier<>() {
            private T value = read.get();
            private long readAt = Tasks.now();

            @Override
            public synchronized T get() {
                if (Tasks.now() - readAt >= 1_000) {
                    readAt = Tasks.now();
                    try {
                        value = read.get();
                    } catch (IllegalArgumentException unreadable) {
                        Tasks.LOG.log(WARNING, "keeping the last credentials: " + unreadable.getMessage());
                    }
                }
                return value;
            }
        };
    }

    static String text(Path file) {
        try (var input = Files.newInputStream(file)) {
            byte[] bytes = input.readNBytes(FILE_BYTES_MAX + 1);
            if (bytes.length > FILE_BYTES_MAX) throw new IllegalArgumentException(file + " has more than 1 MiB: name a token or PEM file");
            boolean isWide = bytes.length > 0 && Byte.toUnsignedInt(bytes[0]) >= 0xfe;
            return new String(bytes, isWide ? UTF_16 : UTF_8).replace("\ufeff", "");
        } catch (IOException error) {
            throw new IllegalArgumentException("cannot read " + file + ": " + error, error);
        }
    }

    /** Each file may be null. */
    static ChannelCredentials tls(Path ca, Path certificate, Path key) {
        var tls = TlsChannelCredentials.newBuilder();
        try {
            if (ca != null) {
                var store = emptyStore();
                for (var root : certificates(ca)) store.setCertificateEntry("ca" + store.size(), root);
                var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
                trust.init(store);
                tls.trustManager(trust.getTrustManagers());
            }
            if (certificate != null) {
                var store = emptyStore();
                var chain = certificates(certificate);
                store.setKeyEntry("client", privateKey(key, chain.getFirst().getPublicKey()), new char[0], chain.toArray(Certificate[]::new));
                var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
                keys.init(store, new char[0]);
                tls.keyManager(keys.getKeyManagers());
            }
        } catch (GeneralSecurityException | IOException error) {
            throw new IllegalArgumentException("cannot use the TLS files " + Stream.of(ca, certificate, key).filter(Objects::nonNull).toList() + ": " + error, error);
        }
        return tls.build();
    }

    private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
        var store = KeyStore.getInstance("JKS");
        store.load(null, null);
        return store;
    }

    private static List<MatchResult> blocks(Path file, String label, String what) {
        var found = PEM.matcher(text(file)).results().filter(block -> block.group(1).matches(label)).toList();
        if (found.isEmpty()) throw new IllegalArgumentException(file + " has no " + what + ": it must be PEM, without a password");
        return found;
    }

    private static List<Certificate> certificates(Path file) throws CertificateException {
        var all = new ArrayList<Certificate>();
        for (var block : blocks(file, "CERTIFICATE", "certificate")) {
            all.add(CertificateFactory.getInstance("X.509").generateCertificate(new ByteArrayInputStream(Base64.getMimeDecoder().decode(block.group(2)))));
        }
        return all;
    }

    static PrivateKey privateKey(Path file, PublicKey of) throws GeneralSecurityException {
        var block = blocks(file, "(RSA |EC )?PRIVATE KEY", "private key").getFirst();
        var key = ByteString.copyFrom(Base64.getMimeDecoder().decode(block.group(2)));
        if (!block.group(1).equals("PRIVATE KEY")) {
            // The JDK reads only PKCS #8: a version, the algorithm with which the public key begins, and the key in its older form.
            byte[] info = of.getEncoded();
            int at = info[1] < 0 ? 2 + (info[1] & 0x7f) : 2;
            key = der(0x30, ByteString.fromHex("020100").concat(ByteString.copyFrom(info, at, 2 + info[at + 1])).concat(der(0x04, key)));
        }
        return KeyFactory.getInstance(of.getAlgorithm()).generatePrivate(new PKCS8EncodedKeySpec(key.toByteArray()));
    }

    private static ByteString der(int tag, ByteString content) {
        String length = content.size() < 0x80 ? "%02x" : content.size() < 0x100 ? "81%02x" : "82%04x";
        return ByteString.fromHex(String.format("%02x" + length, tag, content.size())).concat(content);
    }
}
