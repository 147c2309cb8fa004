package io.wardlock;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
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
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Makes a TLS context from a directory of PEM or DER files, and a new one when they have changed. */
final class Certificates implements Supplier<SSLContext> {
    private static final int INTEGER = 0x02;
    private static final int OCTET_STRING = 0x04;
    private static final int SEQUENCE = 0x30;
    /** The key store exists only in memory, but must have a password. */
    private static final char[] PASSWORD = {'-'};

    private final Path directory;
    private List<String> loaded;
    private SSLContext context;

    Certificates(Path directory) {
        this.directory = directory;
    }

    @Override
    public synchronized SSLContext get() {
        try {
            var files = Files.exists(directory.resolve("client.pem")) || Files.exists(directory.resolve("client.key"))
                    ? List.of(read("ca.pem"), read("client.pem"), read("client.key"))
                    : List.of(read("ca.pem"));
            if (!files.equals(loaded)) {
                context = load(files);
                loaded = files;
            }
            return context;
        } catch (IOException | GeneralSecurityException | IllegalArgumentException e) {
            throw WardlockException.of("tls", "cannot load the certificates in " + directory + ": " + e, e);
        }
    }

    /** Returns the bytes of a file as characters. */
    private String read(String file) throws IOException {
        return Files.readString(directory.resolve(file), StandardCharsets.ISO_8859_1);
    }

    private static SSLContext load(List<String> files) throws IOException, GeneralSecurityException {
        var trusted = emptyStore();
        for (var ca : certificates("ca.pem", files.get(0))) {
            trusted.setCertificateEntry("ca-" + trusted.size(), ca);
        }
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(trusted);

        var own = emptyStore();
        if (files.size() > 1) {
            var chain = certificates("client.pem", files.get(1));
            own.setKeyEntry("client", privateKey(files.get(2), chain[0].getPublicKey()), PASSWORD, chain);
        }
        var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(own, PASSWORD);

        var context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
        return context;
    }

    private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        return store;
    }

    private static Certificate[] certificates(String file, String content) throws GeneralSecurityException {
        var certificates = new ArrayList<Certificate>();
        var factory = CertificateFactory.getInstance("X.509");
        for (var der : blocks(file, content, "CERTIFICATE")) {
            try {
                certificates.add(factory.generateCertificate(new ByteArrayInputStream(der)));
            } catch (CertificateException e) {
                throw new CertificateException(file + " has an invalid certificate: " + e.getMessage(), e);
            }
        }
        return certificates.toArray(Certificate[]::new);
    }

    private static PrivateKey privateKey(String content, PublicKey publicKey) throws GeneralSecurityException {
        if (ascii(content).contains("ENCRYPTED")) {
            throw new InvalidKeySpecException("client.key must not have a passphrase");
        }
        var der = blocks("client.key", content, "(?:RSA |EC )?PRIVATE KEY").getFirst();
        var factory = KeyFactory.getInstance(publicKey.getAlgorithm());
        // DER has no label that names the format.
        for (var pkcs8 : List.of(der, wrap(der, publicKey))) {
            try {
                return factory.generatePrivate(new PKCS8EncodedKeySpec(pkcs8));
            } catch (InvalidKeySpecException e) {
                continue;
            }
        }
        throw new InvalidKeySpecException("client.key is no " + publicKey.getAlgorithm()
                + " key in PKCS#8, PKCS#1 or SEC1 format without a passphrase");
    }

    /**
     * Wraps a PKCS#1 or SEC1 key, as cert-manager writes them, in PKCS#8, the only format that the JDK reads. That is a
     * sequence of the version 0, the algorithm and the key; the algorithm is the first item of the public key.
     */
    private static byte[] wrap(byte[] key, PublicKey publicKey) {
        var info = publicKey.getEncoded();
        int start = info[1] < 0 ? 2 + (info[1] & 0x7f) : 2;
        var algorithm = Arrays.copyOfRange(info, start, start + 2 + info[start + 1]);
        return der(SEQUENCE, der(INTEGER, new byte[1]), algorithm, der(OCTET_STRING, key));
    }

    private static byte[] der(int tag, byte[]... parts) {
        int length = Stream.of(parts).mapToInt(part -> part.length).sum();
        var out = new ByteArrayOutputStream();
        out.write(tag);
        if (length > 0xff) {
            out.write(0x82);
            out.write(length >> 8);
        } else if (length > 0x7f) {
            out.write(0x81);
        }
        out.write(length);
        Stream.of(parts).forEach(out::writeBytes);
        return out.toByteArray();
    }

    /** Returns the DER of a file's PEM blocks with this label, or the whole file if it is DER. */
    private static List<byte[]> blocks(String file, String content, String label) throws GeneralSecurityException {
        var pem = ascii(content);
        if (!pem.contains("-----BEGIN ") && content.indexOf(SEQUENCE) == 0) {
            return List.of(content.getBytes(StandardCharsets.ISO_8859_1));
        }
        try {
            var blocks = Pattern.compile("-----BEGIN " + label + "-----([^-]*)-----END").matcher(pem).results()
                    .map(block -> Base64.getMimeDecoder().decode(block.group(1)))
                    .toList();
            if (blocks.isEmpty()) {
                throw new GeneralSecurityException(file + " is not DER, and has no PEM block of the expected type");
            }
            return blocks;
        } catch (IllegalArgumentException e) {
            throw new GeneralSecurityException(file + " has invalid Base64: " + e.getMessage(), e);
        }
    }

    /** PEM is ASCII, so dropping all other bytes removes byte order marks and decodes UTF-16. */
    private static String ascii(String content) {
        return content.replaceAll("[^\\x01-\\x7f]", "");
    }
}
