"""Serves S3 and STS with moto: serve.py CERT KEY BUCKET ACTION..

Prints the port and the ARN of a role that may only do the given actions. Requests to S3 must be
signed with temporary credentials of this role.
"""

import json
import sys
import threading

from moto import settings
from moto.core import DEFAULT_ACCOUNT_ID
from moto.iam.models import iam_backends
from moto.s3.models import s3_backends
from moto.server import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

cert, key, bucket, *actions = sys.argv[1:]
s3_backends[DEFAULT_ACCOUNT_ID]["aws"].create_bucket(bucket, "us-east-1")
iam = iam_backends[DEFAULT_ACCOUNT_ID]["aws"]
role = iam.create_role("backup", "{}", "/", None, "", [], None)
statement = {"Effect": "Allow", "Action": actions, "Resource": "*"}
policy = {"Version": "2012-10-17", "Statement": [statement]}
iam.put_role_policy("backup", "backup", json.dumps(policy))

s3, sts = (DomainDispatcherApplication(create_backend_app), create_backend_app("sts"))
lock = threading.Lock()


def dispatch(environ, start_response):
    # AssumeRoleWithWebIdentity has no signature, but moto checks either all requests or none.
    is_sts = environ["PATH_INFO"] == "/"
    with lock:
        settings.INITIAL_NO_AUTH_ACTION_COUNT = float("inf") if is_sts else 0
        return (sts if is_sts else s3)(environ, start_response)


server = make_server("127.0.0.1", 0, dispatch, threaded=True, ssl_context=(cert, key))
print(server.port, role.arn, flush=True)
server.serve_forever()
