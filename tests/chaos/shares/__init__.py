"""One script of share requests, which `cases/same_shares.py` sends to Kafka and to Millstream."""
