"""Stand-ins for the services of other companies. The real ones act once for each key, and repeat their first answer."""

INSURED_AMOUNT_MAX = 1000


def book_parcel(key: str, amount: int) -> bool:
    """Returns whether the carrier takes the parcel."""
    print(f"the carrier is called with the key {key}")
    return amount <= INSURED_AMOUNT_MAX


def pay_back(key: str, amount: int) -> None:
    print(f"the bank is called with the key {key}, to pay back {amount}")
