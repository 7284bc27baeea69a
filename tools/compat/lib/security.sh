# A broker that wants to know who its clients are. Sourced through suite.sh; broker_up uses it when SECURITY is set.
#
# SECURITY=scram         clients log in as users, with SCRAM-SHA-512 over TLS
# SECURITY=certificate   clients show a certificate
#
# The suites are the user `suite`, who is no super user: access control lists allow it what it does. The user `admin` may do everything.
# Clients find out how to connect from
#   CLIENT_PROPERTIES   a file with the settings of Java clients and of Kafka's tools; also BROKERCTL_COMMAND_CONFIG
#   KCAT_CONFIG         a file with the names of librdkafka, for all others; kcat reads it by itself
#   ADMIN_PROPERTIES    as CLIENT_PROPERTIES, for `admin`

SECURITY_ARGS=()
SECURITY_PROTOCOL=

# brokerctl ARGS...: the binary $BROKERCTL_BIN, or the one beside the broker.
brokerctl() {
  local bin=${BROKERCTL_BIN:-} broker
  if [ -z "$bin" ]; then
    broker=$(broker_binary)
    bin=$(dirname "$broker")/brokerctl
    [ -x "$bin" ] || (cd "$REPO" && cargo build --release --locked --bin brokerctl) >&2
  fi
  "$bin" "$@"
}

# certificate FOLDER NAME [NAMES]: NAME.pem and NAME.key, signed by the folder's authority ca.pem, which is made when there is none.
certificate() {
  local folder=$1 name=$2 names=${3:-}
  local new=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
  (
    umask 077
    cd "$folder"
    [ -f ca.pem ] || openssl req -x509 "${new[@]}" -days 2 -subj /CN=authority -keyout ca.key -out ca.pem
    openssl req "${new[@]}" -subj "/CN=$name" -keyout "$name.key.new" -out "$name.csr"
    # Without an extension it would be of version 1, which rustls does not take.
    printf '%s\n' basicConstraints=CA:FALSE ${names:+"subjectAltName=$names"} >"$name.names"
    openssl x509 -req -in "$name.csr" -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 -extfile "$name.names" -out "$name.pem.new"
    mv "$name.key.new" "$name.key"
    mv "$name.pem.new" "$name.pem"
    cat "$name.key" "$name.pem" >"$name.both"
  ) 2>"$folder/openssl.log" || { cat "$folder/openssl.log" >&2; return 1; }
}

# login_files FILE USER PASSWORD [MECHANISM]: how the user logs in, in FILE.properties for Java and in FILE.conf for librdkafka.
login_files() {
  local file=$1 user=$2 password=$3 mechanism=${4:-SCRAM-SHA-512} module=scram.Scram
  [ "$mechanism" != PLAIN ] || module=plain.Plain
  cat >"$file.properties" <<P
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=$BROKER_DIR/security/ca.pem
sasl.mechanism=$mechanism
sasl.jaas.config=org.apache.kafka.common.security.${module}LoginModule required username="$user" password="$password";
P
  cat >"$file.conf" <<P
security.protocol=SASL_SSL
ssl.ca.location=$BROKER_DIR/security/ca.pem
sasl.mechanism=$mechanism
sasl.username=$user
sasl.password=$password
P
}
# certificate_files FOLDER USER: the same for a user who shows a certificate.
certificate_files() {
  local folder=$1 user=$2
  certificate "$folder" "$user"
  cat >"$folder/$user.properties" <<P
security.protocol=SSL
ssl.truststore.type=PEM
ssl.truststore.location=$folder/ca.pem
ssl.keystore.type=PEM
ssl.keystore.location=$folder/$user.both
P
  cat >"$folder/$user.conf" <<P
security.protocol=SSL
ssl.ca.location=$folder/ca.pem
ssl.certificate.location=$folder/$user.pem
ssl.key.location=$folder/$user.key
P
}

# security_prepare: certificates and files in $BROKER_DIR/security, and the broker's settings in SECURITY_ARGS.
security_prepare() {
  local folder=$BROKER_DIR/security
  need openssl
  mkdir -p "$folder"
  certificate "$folder" localhost DNS:localhost,IP:127.0.0.1
  SECURITY_ARGS=(--set "ssl_keystore_location=$folder/localhost.pem" --set "ssl_key_location=$folder/localhost.key" --set super_users=User:admin)
  (umask 077; head -c 32 /dev/urandom | base64 >"$folder/token-key")
  SECURITY_ARGS+=(--set "delegation_token_secret_key_file=$folder/token-key")
  case $SECURITY in
    scram)
      SECURITY_PROTOCOL=SASL_SSL
      echo admin-secret | brokerctl user hash admin >"$folder/users"
      login_files "$folder/admin" admin admin-secret
      login_files "$folder/suite" suite suite-secret
      SECURITY_ARGS+=(--set "bootstrap_users_file=$folder/users")
      ;;
    certificate)
      SECURITY_PROTOCOL=SSL
      certificate_files "$folder" admin
      certificate_files "$folder" suite
      SECURITY_ARGS+=(--set ssl_client_auth=required --set "ssl_truststore_location=$folder/ca.pem" --set 'ssl_principal_mapping_rules=RULE:^CN=(.*)$/$1/')
      ;;
    *) echo "SECURITY=$SECURITY: scram or certificate" >&2; return 1 ;;
  esac
  export ADMIN_PROPERTIES=$folder/admin.properties CLIENT_PROPERTIES=$folder/suite.properties KCAT_CONFIG=$folder/suite.conf
  export BROKERCTL_COMMAND_CONFIG=$CLIENT_PROPERTIES
}

# admin_ctl ARGS...: brokerctl as the user who may do everything.
admin_ctl() { brokerctl --bootstrap "$BOOTSTRAP" --command-config "$ADMIN_PROPERTIES" "$@"; }

# security_rights: what the suites do, and nothing is allowed to anybody else.
security_rights() {
  [ "$SECURITY" != scram ] || echo suite-secret | admin_ctl user set suite
  admin_ctl acl add User:suite --topic '*' --group '*' --transactional-id '*' --cluster --operation all
} >"$BROKER_DIR/security/rights.log"

# security_folder NAMES: for scenarios that set up their brokers themselves, a folder with the broker's certificate for these names, the users' file with `admin`
# (password: admin-secret), and how `admin` logs in. It is gone when the scenario ends. Sets SECURITY_FOLDER.
security_folder() {
  need openssl
  BROKER_DIR=$(mktemp -d "$BROKER_TMP/secured.XXXXXX")
  at_exit 'rm -rf "$BROKER_DIR"'
  export SECURITY_FOLDER=$BROKER_DIR/security
  mkdir "$SECURITY_FOLDER"
  certificate "$SECURITY_FOLDER" localhost "$1"
  echo admin-secret | brokerctl user hash admin >"$SECURITY_FOLDER/users"
  login_files "$SECURITY_FOLDER/admin" admin admin-secret
}
