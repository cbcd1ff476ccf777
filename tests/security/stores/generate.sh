#!/bin/bash
# Writes the stores of this directory with OpenSSL 3.0 and Java 17. They protect nothing.
set -euo pipefail
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
rm -f ./*.jks ./*.jceks ./*.p12

days=36500
store='store-secret'
key='key-secret'
names=subjectAltName=DNS:localhost,IP:127.0.0.1
curve=(-newkey ec -pkeyopt ec_paramgen_curve:P-256)

java_tool() { keytool -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -J-Xmx64m "$@" -noprompt; }

# sign NAME ISSUER SUBJECT EXTENSIONS KEY_OPTIONS... writes $work/NAME.key and $work/NAME.crt.
sign() {
    local name=$1 issuer=$2 subject=$3 extensions=()
    [ -z "$4" ] || { echo "$4" >"$work/extensions" && extensions=(-extfile "$work/extensions"); }
    shift 4
    openssl req -new "$@" -nodes -keyout "$work/$name.key" -utf8 -multivalue-rdn -subj "$subject" |
        openssl x509 -req -CA "$work/$issuer.crt" -CAkey "$work/$issuer.key" -days $days \
            "${extensions[@]}" -out "$work/$name.crt"
}

# leaf NAME SUBJECT EXTENSIONS writes a PEM key store that the root has signed.
leaf() {
    sign "$1" root "$2" "$3" "${curve[@]}"
    cat "$work/$1.key" "$work/$1.crt" >"$1.pem"
}

openssl req -x509 -newkey rsa:2048 -nodes -keyout "$work/root.key" -subj /CN=Root -days $days -out ca.pem
cp ca.pem "$work/root.crt"
sign middle root /CN=Middle basicConstraints=CA:TRUE "${curve[@]}"
sign rsa middle /O=Example/CN=broker $names -newkey rsa:2048
cat "$work/middle.crt" ca.pem >"$work/issuers"

cat ca.pem "$work/rsa.crt" <(openssl rsa -traditional -in "$work/rsa.key") "$work/middle.crt" >pkcs1-shuffled.pem
encrypt() { cat <(openssl pkcs8 -topk8 -in "$work/rsa.key" -passout pass:$key "$@") "$work/rsa.crt" "$work/middle.crt"; }
encrypt >encrypted-aes.pem
encrypt -v1 PBE-SHA1-3DES >encrypted-3des.pem
encrypt -v2 des3 -v2prf hmacWithSHA1 >encrypted-pbes2-3des.pem
openssl rsa -traditional -aes128 -in "$work/rsa.key" -passout pass:$key >encrypted-traditional.pem

export_store() { openssl pkcs12 -export -inkey "$work/rsa.key" -in "$work/rsa.crt" -certfile "$work/issuers" -name broker "$@"; }
export_store -passout pass:$store -out openssl3.p12
export_store -passout pass:$store -legacy -out openssl1.p12
export_store -passout pass: -out empty-password.p12
openssl pkcs12 -in openssl3.p12 -passin pass:$store -nodes >bag-attributes.pem
openssl pkcs12 -export -nokeys -in ca.pem -passout pass:$store -out trust-openssl.p12

leaf common-name /CN=localhost basicConstraints=CA:FALSE
leaf version1 /CN=localhost ""
leaf signed-authority /CN=localhost $'basicConstraints=CA:TRUE\n'$names
leaf server-only /CN=localhost $'extendedKeyUsage=serverAuth\n'$names
leaf odd-subject '/DC=org/C=DE/ST=Köln/street=a#b=c/O=Acme, "Inc" <x>;\\/OU= pad +UID=7/title=Dr/CN=名\+1/emailAddress=a@b.c' $names
sign forged common-name /CN=admin $names "${curve[@]}"
cat "$work/forged.key" "$work/forged.crt" >signed-by-leaf.pem
cat <(openssl ec -in "$work/common-name.key") "$work/common-name.crt" >sec1.pem
openssl req -x509 "${curve[@]}" -nodes -keyout - -subj /CN=localhost -days $days >self-signed.pem

copy() { java_tool -importkeystore -srckeystore openssl3.p12 -srcstorepass $store -srcalias broker -deststorepass $store "$@"; }
copy -destkeystore keytool.p12
copy -destkeystore keytool8.p12 -J-Dkeystore.pkcs12.legacy
copy -destkeystore key-password.jks -deststoretype JKS -destkeypass $key
copy -destkeystore store.jceks -deststoretype JCEKS
generate() { java_tool -genkeypair -storepass $store -keypass $store -validity $days -dname CN=localhost "$@"; }
generate -keystore self-signed.jks -storetype JKS -keyalg EC
generate -keystore dsa.jks -storetype JKS -keyalg DSA
cp dsa.jks aliases.jks
copy -destkeystore aliases.jks
trust() { java_tool -importcert -file ca.pem -alias ca "$@"; }
trust -keystore aliases.jks -storepass $store
trust -keystore trust.jks -storetype JKS -storepass $store
trust -keystore trust.p12 -storepass $store
trust -keystore trust-open.p12 -J-Dkeystore.pkcs12.certProtectionAlgorithm=NONE -J-Dkeystore.pkcs12.macAlgorithm=NONE -storepass $store

# keytool gives a PKCS12 key the store's password; the API does not.
cat >"$work/Stores.java" <<'JAVA'
import java.io.*;
import java.security.KeyStore;
import java.security.cert.*;

class Stores {
    public static void main(String[] args) throws Exception {
        char[] store = args[0].toCharArray();
        KeyStore keys = KeyStore.getInstance(new File("keytool.p12"), store);
        keys.setKeyEntry("broker", keys.getKey("broker", store), args[1].toCharArray(), keys.getCertificateChain("broker"));
        keys.store(new FileOutputStream("key-password.p12"), store);
        var odd = (X509Certificate) CertificateFactory.getInstance("X.509").generateCertificate(new FileInputStream(args[2]));
        new FileOutputStream("odd-subject.txt").write(odd.getSubjectX500Principal().getName().getBytes("UTF-8"));
    }
}
JAVA
java -XX:TieredStopAtLevel=1 "$work/Stores.java" $store $key "$work/odd-subject.crt"
